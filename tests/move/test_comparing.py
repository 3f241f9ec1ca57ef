"""The comparison behind ``corral move verify``."""

from __future__ import annotations

from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corral.move.verify.comparing import compare_keys, compare_logs
from corral.move.verify.consuming import Consumed


def log(text):
    """A record for each letter."""
    return lambda: (Consumed(offset, 0, None, False, ord(letter)) for offset, letter in enumerate(text))


def table(text):
    """Words of a key and a value, which is also the timestamp. The value - is a tombstone."""
    words = text.split()
    return lambda: (
        Consumed(offset, ord(word[1]), word[0].encode(), word[1] == "-", hash(word))
        for offset, word in enumerate(words)
    )


@pytest.mark.parametrize(
    ("source", "target", "missing", "extra", "duplicates", "is_reordered"),
    [
        ("abc", "abc", "", 0, 0, False),
        ("", "ab", "", 2, 0, False),
        ("abc", "XaYbcZ", "", 3, 0, False),
        ("abc", "", "0 to 2", 0, 0, False),
        ("abcdef", "acd", "1, 4 to 5", 0, 0, False),
        ("abc", "aXc", "1", 1, 0, False),
        ("aab", "ab", "1", 0, 0, False),
        ("abc", "abbc", "", 0, 1, False),
        ("abc", "abcabc", "", 0, 3, False),
        ("abc", "bcabc", "", 0, 2, False),
        ("aba", "abaaX", "", 1, 1, False),
        ("abc", "acb", "", 0, 0, True),
        ("abc", "cbaXa", "", 1, 1, True),
    ],
)
def test_logs(source, target, missing, extra, duplicates, is_reordered):
    result = compare_logs(log(source), log(target), has_deleted=False)
    assert result.records == len(source)
    assert (result.describe_missing(), result.extra) == (missing, extra)
    assert (result.duplicates, result.is_reordered) == (duplicates, is_reordered)


def test_equal_records_that_the_source_has_deleted_are_no_duplicates():
    result = compare_logs(log("aab"), log("Xaaaab"), has_deleted=True)
    assert (result.missing, result.duplicates, result.extra) == ([], 0, 3)


@pytest.mark.parametrize(
    ("source", "target", "duplicates"),
    [
        ("b2 c3", "a1 b2 c3", 0),
        ("b2", "b2 b2", 0),
        ("b2 c2", "c2 b2 c2", 0),
        ("b2 c3", "c3 b2 c3", 1),
        ("b2 c3", "b2 c3 b2", 1),
    ],
)
def test_retention_excuses_only_what_can_be_older(source, target, duplicates):
    assert compare_logs(table(source), table(target), has_deleted=True).duplicates == duplicates


def test_duplicates_are_found_behind_many_records_of_the_target():
    def target():
        own = (Consumed(0, 0, None, False, -number) for number in range(1_000_001))
        return chain(log("ab")(), own, log("ab")())

    assert compare_logs(log("ab"), target, has_deleted=False).duplicates == 2


@given(st.text("abc", max_size=12), st.text("abcX", max_size=12))
def test_every_missing_record_is_counted(source, target):
    result = compare_logs(log(source), log(target), has_deleted=False)
    assert result.missing_count == sum(max(0, source.count(letter) - target.count(letter)) for letter in "abc")


@pytest.mark.parametrize(
    ("source", "target", "missing"),
    [
        ("a1 b1 a2", "b1 a2", ""),
        ("b1 a2", "a1 b1 a2", ""),
        ("a1 a-", "", ""),
        ("a1", "a1 a2", ""),
        ("a1 b1 a2", "a1 b1", "2"),
        ("a2 a1", "a2", "1"),
        ("a1 a2", "a2 a1", "1"),
        ("a1 a-", "a1", "1"),
        ("a1", "", "0"),
    ],
)
def test_compacted_logs(source, target, missing):
    assert compare_keys(table(source), table(target)).describe_missing() == missing


@given(st.text("abc", max_size=12), st.text("abcX", max_size=12))
def test_each_record_without_a_key_counts_in_a_compacted_log(source, target):
    result = compare_keys(log(source), log(target), range(len(target)))
    missing = sum(max(0, source.count(letter) - target.count(letter)) for letter in "abc")
    assert (result.records, result.missing_count) == (len(source), missing)
    assert (result.extra, result.undeleted) == (len(target) - len(source) + missing, [])


def test_a_record_without_key_and_value_is_no_tombstone():
    assert compare_keys(lambda: iter([Consumed(7, 0, None, True, 1)]), log("")).describe_missing() == "7"


def test_a_key_is_not_deleted_if_a_later_record_has_replaced_it():
    assert compare_keys(table("c1"), table("a1 b1 c1"), range(3), later=table("a2")).undeleted == [1]


def test_retention_excuses_only_keys_before_those_that_the_source_has():
    assert compare_keys(table("b1 d1"), table("a1 b1 c1 d1"), range(4), has_expired=True).undeleted == [2]
    assert compare_keys(table(""), table("a1"), range(1), has_expired=True).undeleted == []


def test_keys_with_later_records_at_the_target_are_counted():
    assert compare_keys(table("a1 b1 c1"), table("a1 b1 c1 a2 a3 b2 b1")).replaced == 1
