"""Which uses of a column a filter on values may have, and which column it means after DDL."""

from types import SimpleNamespace

import pytest

from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.tables import Kind
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import TableColumn
from corral.mysql.source import later_changes
from corral.mysql.source.filter_types import check_column_uses

TYPES = {
    "e": (Kind.ENUM, "enum('a','7')"),
    "s": (Kind.SET, "set('a','b')"),
    "year": (Kind.YEAR, "year"),
    "z": (Kind.INTEGER, "int(5) unsigned zerofill"),
    "bits": (Kind.BITS, "bit(8)"),
    "f": (Kind.FLOAT, "float"),
    "r": (Kind.DOUBLE, "double(5,2)"),
    "n": (Kind.INTEGER, "int"),
}
SCHEMA = SimpleNamespace(
    name="a.t",
    columns=[
        TableColumn(name, "", kind, False, None, False, False, full_type=text) for name, (kind, text) in TYPES.items()
    ],
)


@pytest.mark.parametrize(
    "condition",
    [
        "e = 'a' OR `E` <> '7' AND NOT e <=> 'a' OR 'a' != e",
        "e NOT IN ('a', 'b') && e IS NOT NULL AND (e LIKE 'a%' || CONCAT(e) < 'b')",
        "FIND_IN_SET('a', s) > 0 AND n = 'e'",
        "year BETWEEN 1999 AND 2024 AND YEAR(n) = 24",
        "z >= 5 AND z % 2 = 0 AND f < -1.5",
        "bits & 4 AND bits = b'101' OR NOT bits",
        "CAST(r AS DECIMAL(5, 2)) = 1.1 OR r IS NULL",
    ],
)
def test_allowed(condition):
    assert check_column_uses(f"({condition})", SCHEMA) is None


@pytest.mark.parametrize(
    "condition",
    [
        *("e", "e = 2", "2 = e", "e = '2'", "e IN ('a', 2)", "e = n", "e + 0 = 1", "e = 'a' + 1", "1 + e = 'a'"),
        *("e = 'a' OR e > 1", "CASE e WHEN 1 THEN 1 END", "CAST(e AS UNSIGNED) = 1", "s & 1"),
        *("year = 24", "year IN (2024, '24')", "z LIKE '0%'", "LENGTH(z) = 5", "bits = 'a'", "f LIKE '1.1'", "r = 1.1"),
    ],
)
def test_refused(condition):
    assert check_column_uses(f"({condition})", SCHEMA).is_error


def follower(statements):
    """Follows the column k of a.t from the statement with a number."""
    rows = [(b"", 4 + at, b"Query", 1, 5 + at, f"use `a`; {text}".encode()) for at, text in enumerate(statements)]
    source = SimpleNamespace(
        folds_names=False,
        log_files=lambda: {"log.1": 4 + len(rows)},
        query=lambda text: rows[int(text.split()[-3]) - 4 :][:3],
    )
    columns = later_changes.LaterColumns(source, lambda: None)
    return lambda number: columns.follow(TableName("a", "t"), "k", Position("log.1", 4 + number, ""))


@pytest.mark.parametrize(
    "loss", ["DROP TABLE t", "DROP DATABASE a", "CREATE OR REPLACE TABLE t (k INT)", "ALTER TABLE t MODIFY K UUID"]
)
def test_a_column_is_followed_through_renames_until_it_is_lost(loss):
    follow = follower([loss, "ALTER TABLE t RENAME COLUMN k TO j, RENAME TO u", "DROP TABLE t", "RENAME TABLE u TO v"])
    assert [follow(number) for number in range(5)] == [None, (("a", "v"), "j"), None, *[(("a", "t"), "k")] * 2]


def test_following_a_column_passes_over_other_ddl(monkeypatch):
    monkeypatch.setattr(later_changes, "_after", lambda *_: pytest.fail("each question reads the whole backlog"))
    follow = follower(["ALTER TABLE t ADD n INT", "ALTER TABLE u DROP k", "DROP TABLE u"] * 3)
    assert {follow(number) for number in range(9)} == {(("a", "t"), "k")}
