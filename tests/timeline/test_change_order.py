"""Change records around a truncation, and of keys that have moved to another topic partition."""

from __future__ import annotations

import json
import random
from collections import Counter

import pytest

from corral.timeline.errors import TimelineError
from tests.support.timeline_messages import NOON_MS, Sent, short, store, stored_rows

# Columns may have the names that the roll-up uses itself.
GIVEN = short(format="changes", time="at", dimensions=["record"], measures={"sent_ms": "sum(amount) as long"})


def change(chance, table, number, *, has_key=True):
    """Change a row of the table at random."""
    before, after = table.pop(number, None), None
    if before is None or chance.random() < 0.6:
        after = {"id": number, "at": NOON_MS, "record": chance.choice("ab"), "amount": chance.randrange(1, 1000)}
        table[number] = after
    value = {"before": before, "after": after, "op": "c" if before is None else "u" if after else "d"}
    return Sent(json.dumps(value).encode(), name=json.dumps({"id": number}).encode() if has_key else None)


def check(home, table, messages):
    expected = Counter()
    for row in table.values():
        expected[row["record"]] += row["amount"]
    batches = [messages[start : start + 15] for start in range(0, len(messages), 15)]
    for name, runs in {"one": [[messages]], "many": [batches[n : n + 2] for n in range(0, len(batches), 2)]}.items():
        counts, problems = store(home / name, GIVEN, *runs)
        assert (counts.processed, problems) == (len(messages), [])
        assert Counter(dict(stored_rows(home / name, "SELECT record, sum(sent_ms)", "GROUP BY 1"))) == expected


@pytest.mark.parametrize("has_key", [True, False])
def test_a_truncation_retracts_all_rows(tmp_path, has_key):
    chance, table, messages = random.Random(1), {}, []
    for count in (35, 3, 12):
        messages += [change(chance, table, chance.randrange(20), has_key=has_key) for _ in range(count)]
        messages.append(Sent(json.dumps({"op": "t", "before": None, "after": None}).encode()))
        table.clear()
    messages += [change(chance, table, chance.randrange(20), has_key=has_key) for _ in range(20)]
    check(tmp_path, table, messages)


def test_a_truncate_record_in_each_partition_retracts_the_rows_of_that_partition(tmp_path):
    chance, table, partitions = random.Random(3), {}, [[], [], []]
    for count in (40, 3, 25, 20):
        table.clear()
        for partition, messages in enumerate(partitions):
            header = ("__corral.truncated.partition", str(partition).encode())
            messages.append(Sent(b'{"op": "t"}', more=[header], topic_partition=partition))
        for number in chance.choices(range(20), k=count):
            partitions[number % 3].append(change(chance, table, number)._replace(topic_partition=number % 3))
    # The first partition is read faster than the others.
    read = []
    while unread := [messages for messages in [partitions[0], *partitions] if messages]:
        read.append(chance.choice(unread).pop(0))
    check(tmp_path, table, read)


def test_a_truncate_record_from_another_partition_stops_the_task(tmp_path):
    copied = Sent(b'{"op": "t"}', more=[("__corral.truncated.partition", b"1")], topic_partition=0)
    with pytest.raises(TimelineError, match="copied from another topic partition"):
        store(tmp_path, GIVEN, [[copied]])


def test_the_newest_change_counts_after_partitions_were_added(tmp_path):
    chance, table, messages = random.Random(2), {}, []
    for time_ms in range(120):
        number, partitions = chance.randrange(12), 2 if time_ms < 70 else 3
        messages.append(change(chance, table, number)._replace(topic_partition=number % partitions, sent_ms=time_ms))
    check(tmp_path, table, sorted(messages, key=lambda message: -message.topic_partition))
