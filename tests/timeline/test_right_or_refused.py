"""What a record or a specification can mean in two ways gives the right value, or is refused with the cause."""

from __future__ import annotations

import base64
import json
from datetime import datetime

import duckdb
import pytest

from corral.timeline import manifest, sketch_format
from corral.timeline.catalog import Catalog
from corral.timeline.columns import Column, ColumnType
from corral.timeline.database import Database
from corral.timeline.engine import connect
from corral.timeline.errors import SpecificationError
from corral.timeline.rollup.roller import Roller
from corral.timeline.rollup.times import explain_unreadable, read_time
from corral.timeline.sql.statement import prepare, run
from corral.timeline.storage import DataSet
from tests.support.timeline_data import make_data_set
from tests.support.timeline_messages import Sent, druid, sent, short, store, stored_rows


def test_each_record_has_its_own_types(tmp_path):
    given = short(
        fields={"plus": "a + b", "quotient": "a / b"},
        dimensions=["plus", "quotient"],
        measures={"ok": "count where ok == true", "text": "count where ok == 'true'"},
    )
    records = [{"a": 10, "b": 4, "ok": True}, {"a": "n/a", "b": "n/a", "ok": False}, {"a": 1.5, "b": 1}]
    counts, problems = store(tmp_path, given, [sent(*records, {"a": 2**63 - 1, "b": 2**63 - 1})])
    rows = [("14", "2", 1, 1), ("2.5", "1.5", 0, 0), ("n/an/a", None, 0, 0), (None, "1", 0, 0)]
    assert (stored_rows(tmp_path), problems, counts.processedWithError) == (rows, ["plus cannot be computed"], 1)


def test_no_kind_of_value_stops_the_task(tmp_path):
    values = [None, 1, 1.5, "x", True, [1], ["x", "y"], {"k": 1}]
    given = short(
        where="__time > 0 && (a != b || isnull(a) || isnull(b) || a == b)",
        fields={"plus": "a + b", "parsed": "timestamp(nvl(a, 'x'))"},
        dimensions=["plus", "parsed"],
    )
    counts, problems = store(tmp_path, given, [sent(*({"a": a, "b": b} for a in values for b in values))])
    assert counts.processed + counts.processedWithError + counts.thrownAway == 64
    assert set(problems) == {"plus cannot be computed"}
    assert stored_rows(tmp_path, "SELECT plus", "WHERE plus = '2.5'") == [("2.5",)]


def test_columns_of_a_released_data_set_continue(tmp_path):
    """Version d506e1c stored discovered doubles as such, and lists as JSON text in a plain string column."""
    given = short(dimensions="all")
    columns = (*given.columns(), Column("size", ColumnType.DOUBLE), Column("tags", ColumnType.STRING))
    make_data_set(tmp_path, "clicks", [{"__time": "2026-01-01", "count": 1, "size": 1.5, "tags": '["a"]'}], columns)
    with DataSet(tmp_path / "clicks") as data_set, connect(threads=1) as connection:
        roller = Roller(given, connection, columns)
        roller.add(sent({"size": 2, "tags": ["a", "b"]}), 0)
        data_set.commit(data_set.write(connection, "pending", columns=roller.columns), columns=roller.columns)
    with Database(tmp_path) as database:
        statement = prepare(database, "SELECT SUM(size) FROM clicks WHERE tags = 'a'", now_ms=0)
        with run(database, statement) as result:
            assert list(result) == [(3.5,)]


def test_numbers_in_csv(tmp_path):
    given = short(
        format={"type": "csv", "columns": ["a", "b", "zip"]},
        where="a > b",
        fields={"plus": "nvl(a, 0) + b", "quotient": "a / b", "code": "concat(zip, '-', b)"},
        dimensions=["plus", "quotient", "code"],
    )
    store(tmp_path, given, [sent(b"10,4,0123,", b"\xef\xbb\xbf10,2.50,7", b"4,10,1")])
    assert stored_rows(tmp_path) == [("12.5", "4.0", "7-2.50", 1), ("14", "2.5", "0123-4", 1)]


@pytest.mark.parametrize("where", ["user.country == 'CH'", "\"user.country\" == 'CH'"])
def test_dots_work_in_every_place(where, tmp_path):
    given = short(where=where, dimensions=["service.name", "r.host.name"], measures={"p": "sum(items.0.price)"})
    nested = {"user": {"country": "CH"}, "service": {"name": "a"}, "items": [{"price": 2}]}
    flat = {"user.country": "CH", "service.name": "b", "r": {"host.name": "h"}}
    # The folder looks like a partition of Hive's, which must not replace the column.
    home = tmp_path / "service.name=us"
    store(home, given, [sent(nested, b"\xef\xbb\xbf" + json.dumps(flat).encode(), {"user": {"country": "DE"}})])
    assert stored_rows(home) == [("a", None, 2.0), ("b", "h", None)]


def test_names_of_dimensions_do_not_meet_internal_ones(tmp_path):
    names = ["message", "problem", "passes", "record", "weight", "outcome", "value", "d0", "row_key"]
    row = {name: name for name in names}
    store(tmp_path / "events", short(dimensions=names), [sent(row)])
    store(tmp_path / "changes", short(dimensions=names, format="changes"), [sent({"op": "c", "after": row})])
    assert stored_rows(tmp_path / "events") == stored_rows(tmp_path / "changes") == [(*names, 1)]


def test_odd_keys_are_discovered(tmp_path):
    keys = ["*", 'a"b', "a\\b", "it's", "a.b", "0", "$", "[0]", " padded", "é"]
    record = {key: key for key in [*keys, "", " row", " input 0", "p.__time"]}
    store(tmp_path, short(dimensions="all", measures={"n": "count", "p": "last(p)"}), [sent(record)])
    assert stored_rows(tmp_path, 'SELECT * EXCLUDE (__time, p, "p.__time")') == [(1, *keys)]


def test_druids_lists_and_schema_discovery(tmp_path):
    dimensions = ["tags", {"name": "once", "multiValueHandling": "SORTED_SET"}, {"name": "size", "type": "auto"}]
    given = druid(
        {"type": "json", "flattenSpec": {"fields": [{"type": "path", "name": "ids", "expr": "$.o.l[*].id"}]}},
        dimensionsSpec={"dimensions": dimensions, "useSchemaDiscovery": True},
        transformSpec={"transforms": [{"type": "expression", "name": "length", "expression": "array_length(l)"}]},
    )
    first = {
        "tags": ["b", "a"],
        "once": ["y", "x", "y"],
        "size": 9,
        "l": [1, 2, 3],
        "o": {"l": [{"id": 5}]},
        "ok": True,
    }
    store(tmp_path, given, [sent(first, {"tags": ["a"], "once": [], "size": 100, "l": 4})])
    assert stored_rows(tmp_path, "SELECT size, tags, once, l, length, o, ids, ok") == [
        (9, '["a","b"]', '["x","y"]', [1, 2, 3], 3, '{"l":[{"id":5}]}', [5], 1),
        (100, "a", None, [4], 1, None, [], None),
    ]


@pytest.mark.parametrize(
    ("given", "problem"),
    [
        ({"retention": "6M"}, "6mo for months, or 6min"),
        ({"retention": "6m"}, "6mo for months, or 6min"),
        ({"step": "1M"}, "ambiguous"),
        ({"time": {"field": "at", "format": "yyyy-mm-dd"}}, "no month"),
        ({"time": {"field": "at", "format": "yyyy-MM-DD"}}, "day of the year"),
        ({"time": {"field": "at", "format": "MMM dd HH:mm:ss"}}, "no year"),
        ({"time": {"field": "at", "format": "yyyy-MM-dd hh:mm"}}, "ambiguous"),
        ({"format": "changes", "measures": {"top": "max(a)"}}, "max cannot be retracted"),
        ({"format": "changes", "measures": {"users": "distinct(a)"}}, "distinct cannot be retracted"),
        ({"format": "changes", "start": "latest"}, "from the beginning"),
        ({"format": "changes", "late": "1d"}, "changes of old rows"),
        ({"format": "changes", "retention": "1d"}, "a column of the table"),
        ({"format": "debezium", "rollup": False}, "must be rolled up"),
    ],
)
def test_refused_specifications(given, problem):
    with pytest.raises(SpecificationError, match=problem):
        short(**given)


def read_times(texts, format_, zone):
    with connect(threads=1) as connection:
        time = f"CAST({read_time('t', format_, zone)} AS VARCHAR)"
        sql = f"SELECT t, coalesce({time}, {explain_unreadable('t', format_)}) FROM unnest($1) AS texts(t)"
        return dict(connection.execute(sql, [list(texts)]).fetchall())


def test_guessed_times():
    expected = {
        "20240315": "ambiguous",
        "202403151030": "ambiguous",
        "20240315103000": "ambiguous",
        "19797": "ambiguous",
        "15/03/24": "ambiguous",
        "15-03-24": "ambiguous",
        "2024-03-15 10:30:00 IST": "zone",
        "2024-03-15 10:30:00 CST": "zone",
        "2024-03-15 10:30:00 sharp": "not a time",
        "15 Mar 2026 11:45:00": "2026-03-15 02:45:00",
        "15 March 2026 11:45": "2026-03-15 02:45:00",
        "15-MAR-2026 11:45:00.25": "2026-03-15 02:45:00.25",
        "March 15, 2026 1:45 PM": "2026-03-15 04:45:00",
        "15 Mar 2026 11:45:00 +0100": "2026-03-15 10:45:00",
        "15 Mar 2026 1:45:00 PM": "2026-03-15 04:45:00",
        "Mar 15, 2026, 1:45:00 PM": "2026-03-15 04:45:00",
        "15 Mar 2026, 11:45": "2026-03-15 02:45:00",
        "15 March 2026 11:45:00 +0100": "2026-03-15 10:45:00",
        "15 Mar 2026 11:45:00.25 +0100": "2026-03-15 10:45:00.25",
        "15 Mar 26": "give time a format",
        "epoch": "not a time",
        "2024-03-15 10:30:00 PM": "2024-03-15 13:30:00",
        "Fri, 15 Mar 2024 10:30:00 PST": "2024-03-15 18:30:00",
        "Fri, 15 Mar 2024 10:30:00 CDT": "2024-03-15 15:30:00",
        "Fri Mar 15 10:30:00 UTC 2024": "2024-03-15 10:30:00",
        "2024-03-15T10:30:00+01:00[Europe/Paris]": "2024-03-15 09:30:00",
        "2024-03-15T10:30+01:00": "2024-03-15 09:30:00",
        "2024-03-15 10:30:00 Europe/Paris": "2024-03-15 09:30:00",
        "2024-03-15 10:30:00.5 +01:00": "2024-03-15 09:30:00.5",
        "2024-03-15 10:30:00.5 EDT": "2024-03-15 14:30:00.5",
        "2024-03-15 10:30:00 UTC": "2024-03-15 10:30:00",
        "2024/03/15 10:30:00": "2024-03-15 01:30:00",
        "2024-03-15": "2024-03-14 15:00:00",
    }
    expected["2050031510"] = "ambiguous" if datetime.now().year < 2033 else "03"  # noqa: DTZ005
    times = read_times(expected, "guess", "Asia/Tokyo")
    assert {text: time for text, time in times.items() if expected[text] not in time} == {}


@pytest.mark.parametrize(
    ("text", "format_", "expected"),
    [
        ("2024-03-15T10:30:00.123Z", "yyyy-MM-dd'T'HH:mm:ss.SSSZ", "2024-03-15 10:30:00.123"),
        ("2024-03-15T10:30:00.123+0100", "yyyy-MM-dd'T'HH:mm:ss.SSSZ", "2024-03-15 09:30:00.123"),
        ("15 Mar 2024 10:30 PST", "dd MMM yyyy HH:mm z", "2024-03-15 18:30:00"),
        ("19797", "days", "2024-03-14 15:00:00"),
        ("1e30", "posix", " is not a time that can be read"),
    ],
)
def test_times_with_a_format(text, format_, expected):
    assert read_times([text], format_, "Asia/Tokyo") == {text: expected}


def test_csv_from_a_spreadsheet(tmp_path):
    given = short(
        format={"type": "csv", "columns": ["at", "region", "n"]},
        time="at",
        dimensions=[],
        measures={"total": "sum(n)", "refunds": "count where n < 0"},
    )
    lines = ["2026-03-15,South,\N{MINUS SIGN}7.5", "2026-03-15,a;b;c,\N{MINUS SIGN}2"]
    lines += ["2026-03-15;South;20", "2026-03-15;South;7,5", '"2026-03-15";"South";20']
    _, problems = store(tmp_path, given, [sent(*(line.encode() for line in lines))])
    assert stored_rows(tmp_path, "SELECT total, refunds") == [(-9.5, 2)]
    assert problems == ['the values are separated by ";", not by ",": set delimiter = ";"'] * 3


def test_days_of_a_zone(tmp_path):
    given = {"time": {"field": "at", "zone": "+09:00"}, "step": "1d"}
    assert "step_zone" in short(**given).warnings[0]
    store(
        tmp_path, short(**given, step_zone="Asia/Tokyo"), [sent({"at": "2024-03-15 08:00"}, {"at": "2024-03-15 10:00"})]
    )
    assert stored_rows(tmp_path, "SELECT __time::VARCHAR, count") == [("2024-03-14 15:00:00", 2)]


def test_debeziums_schema_envelope(tmp_path):
    columns = [
        {"field": "id"},
        {"field": "day", "name": "io.debezium.time.Date"},
        {"field": "amount", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
    ]
    schema = {"fields": [{"field": name, "fields": columns} for name in ("before", "after")]}

    def change(operation, number, cents=None, before=None):
        amount = None if cents is None else base64.b64encode(cents.to_bytes(3, "big", signed=True)).decode()
        after = None if cents is None else {"id": number, "day": 19797, "amount": amount}
        value = {"schema": schema, "payload": {"op": operation, "before": before, "after": after}}
        return Sent(json.dumps(value).encode(), name=json.dumps({"schema": {}, "payload": {"id": number}}).encode())

    given = short(format="debezium", time="day", measures={"n": "count", "amount": "sum(amount)"})
    # As PostgreSQL sends them by default: an update has no old row, and a delete only its key.
    changes = [change("r", 1, 1000), change("c", 2, 500), change("c", 3, -10), change("u", 1, 1230)]
    store(tmp_path, given, [changes[:3], [changes[3], change("d", 2, before={"id": 2})]])
    assert stored_rows(tmp_path, "SELECT __time::VARCHAR, n, amount") == [("2024-03-15 00:00:00", 2, 12.2)]


def test_this_duckdb_reads_the_sketches_of_released_data_sets():
    assert sketch_format.current_format() == manifest.FIRST_SKETCH_FORMAT


def test_sketches_of_another_duckdb_are_refused(tmp_path, monkeypatch):
    store(tmp_path, short(measures={"n": "count", "users": "distinct(user)"}), [sent({"user": 1})])
    monkeypatch.setattr(sketch_format, "current_format", lambda: "another")
    assert sketch_format.find_conflict(Catalog(tmp_path).manifest("clicks"))
    assert stored_rows(tmp_path, "SELECT sum(n)") == [(1,)]
    with pytest.raises(duckdb.Error, match="computes them differently"):
        stored_rows(tmp_path, "SELECT users")


def test_a_long_drops_the_fraction_in_any_notation(tmp_path):
    given = short(measures={"n": "max(n) as long"})
    store(tmp_path, given, [sent(*({"n": n} for n in (1.9, "1.9", "19e-1", "19E-1")))])
    assert stored_rows(tmp_path) == [(1,)]
