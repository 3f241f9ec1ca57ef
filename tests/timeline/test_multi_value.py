"""Queries over multi-value dimensions, floats and coarse sketches have Druid's result, or are refused."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from corral.cli.timeline.command import timeline
from corral.timeline.database import Database
from corral.timeline.errors import TimelineError
from corral.timeline.native_queries.queries import run as answer
from corral.timeline.sql.statement import prepare, run
from tests.support.timeline_messages import NOON_MS, sent, short, store


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    given = short(
        time="at",
        sketch_step="1h",
        dimensions=["id", "tags", "more", {"name": "f", "type": "float"}],
        measures={"n": "count", "users": "distinct(id)"},
    )
    records = [{"tags": "a", "f": 0.1}, {"tags": ["a", "b"], "more": ["x", "y"]}, {"tags": ["c"]}, {"tags": []}]
    messages = sent(*(record | {"id": n, "at": NOON_MS + n * 60_000} for n, record in enumerate(records)))
    # The first file is written before the column has had a list.
    store(home, given, [messages[:1]], [messages[1:]])
    with Database(home) as opened:
        yield opened


def ask(database, sql):
    with run(database, prepare(database, sql, now_ms=0)) as result:
        return list(result)


@pytest.mark.parametrize(
    ("condition", "ids"),
    [
        ("tags = 'a'", "01"),
        ("tags <> 'a'", "2"),
        ("NOT tags IN ('b', 'c')", "0"),
        ("tags NOT LIKE 'b%'", "02"),
        ("tags IS NULL", "3"),
        ("tags IS NOT NULL", "012"),
        ("tags = 'b' AND more = 'x' OR tags > 'b'", "12"),
        ("UPPER(tags) = 'B'", "1"),
        ("MV_CONTAINS(tags, ARRAY['a', 'b'])", "1"),
        ("MV_OVERLAP(tags, ARRAY['c', NULL])", "23"),
        ("MV_LENGTH(tags) = 1", "02"),
        ("MV_FILTER_NONE(tags, ARRAY['a']) IS NULL", "03"),
        ("MV_FILTER_PREFIX(tags, 'b') = MV_FILTER_REGEX(tags, 'a|b')", "1"),
        ("NOT MV_OVERLAP(tags, ARRAY['a'])", "2"),
        ("f = 0.1 AND f <= 0.1 AND f IN (0.1, 7.5) AND 0.1 >= f", "0"),
        ("SCALAR_IN_ARRAY(id, ARRAY['1', '3'])", "13"),
    ],
)
def test_filters(database, condition, ids):
    sql = f"SELECT id FROM clicks WHERE {condition} ORDER BY id"
    assert "".join(row[0] for row in ask(database, sql)) == ids


BY_TAG = [(None, 1), ("a", 2), ("b", 1), ("c", 1)]


@pytest.mark.parametrize(
    ("sql", "rows"),
    [
        ("SELECT tags FROM clicks ORDER BY id", [("a",), ('["a","b"]',), ("c",), (None,)]),
        ("SELECT tags || '-' || tags FROM clicks WHERE id = '1'", [('["a-a","b-b"]',)]),
        ("SELECT tags, SUM(n) FROM clicks GROUP BY tags", BY_TAG),
        ("SELECT t, SUM(n) FROM (SELECT tags AS t, n FROM clicks) GROUP BY 1", BY_TAG),
        ("SELECT DISTINCT tags FROM clicks", [row[:1] for row in BY_TAG]),
        ("SELECT tags, SUM(n) FROM clicks WHERE tags = 'b' GROUP BY 1", [("a", 1), ("b", 1)]),
        ("SELECT UPPER(tags) FROM clicks GROUP BY tags HAVING tags > 'a' ORDER BY tags DESC", [("C",), ("B",)]),
        ("SELECT tags, more FROM clicks WHERE id = '1' GROUP BY 1, 2", [(a, b) for a in "ab" for b in "xy"]),
        ("SELECT tags || more FROM clicks WHERE id = '1' GROUP BY 1", [("ax",), ("ay",), ("bx",), ("by",)]),
        ("SELECT MV_FILTER_ONLY(tags, ARRAY['b']), SUM(n) FROM clicks GROUP BY 1", [(None, 3), ("b", 1)]),
        ("SELECT MV_APPEND(tags, 'z'), SUM(n) FROM clicks GROUP BY 1", [*BY_TAG, ("z", 3)]),
        ("SELECT t, SUM(n) FROM clicks, UNNEST(MV_TO_ARRAY(tags)) AS u(t) GROUP BY 1", BY_TAG),
        (
            "SELECT COUNT(tags), SUM(n) FILTER (WHERE tags = 'a'), SUM(CASE WHEN tags = 'b' THEN n END) FROM clicks",
            [(3, 2, 1)],
        ),
        ("SELECT SAFE_DIVIDE(0.0, 0.0), SAFE_DIVIDE(1.0, 0.0), SAFE_DIVIDE(0, 0)", [(0, None, None)]),
        ("SELECT ARRAY_TO_STRING(ARRAY['a', NULL], '-'), ARRAY_TO_STRING(ARRAY[NULL], '-')", [("a-null", None)]),
        ("SELECT SUBSTRING('1', 2), ARRAY[true, false, NULL]", [(None, [1, 0, None])]),
        ("SELECT ARRAY_CONCAT_AGG(DISTINCT MV_TO_ARRAY(tags)) FROM clicks", [(["a", "b", "c"],)]),
        (
            "SELECT TIME_FORMAT(TIME_FLOOR(MIN(__time), 'P1D', CAST(NULL AS TIMESTAMP), '-04:00')) FROM clicks",
            [("2026-01-01T04:00:00.000Z",)],
        ),
        ("SELECT COUNT(DISTINCT users) FROM clicks GROUP BY FLOOR(__time TO HOUR)", [(4,)]),
        ("SELECT SUM(n) FROM clicks GROUP BY FLOOR(__time TO MINUTE)", [(1,)] * 4),
        (
            "SELECT EARLIEST(tags), ANY_VALUE(tags), ANY_VALUE(tags, 9, false), LATEST(tags) FROM clicks WHERE id > 0",
            [("[a, b]", "[a, b]", "a", None)],
        ),
        ("SELECT ANY_VALUE(more), STRING_AGG(id, ''), ARRAY_AGG(n - id) FROM clicks", [(None, "0123", [1, 0, -1, -2])]),
        (
            "SELECT ARRAY_AGG(tags), ARRAY_AGG(DISTINCT tags), STRING_AGG(UPPER(tags), '') FROM clicks",
            [(["a", "a", "b", "c", None], [None, "a", "b", "c"], "AABC")],
        ),
        ("SELECT ARRAY_AGG(DISTINCT tags), STRING_AGG(tags, '') FROM clicks WHERE id = 'x'", [(None, None)]),
        ("SELECT ARRAY_QUANTILE(ARRAY[0, 10, NULL, 20], 0.75)", [(15,)]),
        ("SELECT COUNT(*) FROM clicks WHERE TIME_IN_INTERVAL(__time, CAST('2026/P1Y' AS VARCHAR))", [(4,)]),
        ("SELECT id FROM clicks LIMIT 2 OFFSET 1", [("1",), ("2",)]),
        ("SELECT x FROM clicks, UNNEST(ARRAY[3, 1, 4, 2]) AS t(x) LIMIT 3", [(3,), (1,), (4,)]),
        ("SELECT id FROM (SELECT * FROM clicks ORDER BY id DESC) LIMIT 1", [("3",)]),
        ("SET skipEmptyBuckets = true; SELECT COUNT(*) FROM clicks WHERE id = 'x'", []),
        ("SET skipEmptyBuckets = true; SELECT COUNT(*) FROM clicks HAVING SUM(n) > 1", [(4,)]),
    ],
)
def test_results(database, sql, rows):
    assert ask(database, sql) == rows


@pytest.mark.parametrize(
    ("sql", "problem"),
    [
        ("SELECT 1 FROM clicks WHERE tags IN (SELECT 'b')", "multi-value"),
        ("SELECT COALESCE(MV_FILTER_ONLY(tags, ARRAY['b']), 'x') FROM clicks", "COALESCE of MV_FILTER_ONLY"),
        ("SELECT TIME_EXTRACT(__time) FROM clicks", "1 argument"),
        ("SELECT ARRAY_AGG(users) FROM clicks", "sketches"),
        ("SELECT MAX(tags) FROM clicks GROUP BY tags", "multi-value"),
        ("SELECT 1 FROM clicks a JOIN clicks b ON a.tags = b.tags", "multi-value"),
        ("SELECT 1 FROM clicks WHERE id IN (SELECT tags FROM clicks)", "multi-value"),
        ("SELECT COUNT(DISTINCT users) FROM clicks GROUP BY FLOOR(__time TO MINUTE)", "steps of 1h"),
        ("SELECT COUNT(DISTINCT users) FROM clicks GROUP BY TIME_FLOOR(__time, 'P1D', NULL, '+05:30')", "steps of 1h"),
        ("SELECT COUNT(DISTINCT users) FROM clicks WHERE TIME_IN_INTERVAL(__time, '2026-01-01T12:01/PT1M')", "steps"),
    ],
)
def test_refusals(database, sql, problem):
    with pytest.raises(TimelineError, match=problem):
        ask(database, sql)


@pytest.mark.parametrize(("start", "warnings"), [("12:00", 0), ("12:02", 1)])
def test_an_interval_that_divides_a_sketch_has_a_warning(database, start, warnings):
    sql = f"SELECT COUNT(DISTINCT users) FROM clicks WHERE __time >= '2026-01-01T{start}'"
    assert len(prepare(database, sql, now_ms=0).warnings) == warnings


def test_native_queries(database):
    def native(kind, **query):
        return json.loads("".join(answer(database, {"queryType": kind, "dataSource": "clicks"} | query)))

    def groups(dimension, **more):
        total = [{"type": "longSum", "name": "n", "fieldName": "n"}]
        return [
            tuple(row["event"].values())
            for row in native("groupBy", dimensions=[dimension], aggregations=total, **more)
        ]

    assert groups("tags") == BY_TAG
    assert groups("id", filter={"type": "not", "field": {"type": "in", "dimension": "tags", "values": ["b"]}}) == [
        ("0", 1),
        ("2", 1),
    ]
    assert groups("id", filter={"type": "selector", "dimension": "f", "value": "0.1"}) == [("0", 1)]
    assert groups({"type": "listFiltered", "delegate": "tags", "values": ["b"]}) == [(None, 3), ("b", 1)]
    [scanned] = native("scan", columns=["tags"], order="ascending", resultFormat="compactedList")
    assert scanned["events"] == [["a"], [["a", "b"]], ["c"], [None]]
    [searched] = native("search", searchDimensions=["tags"], query={"type": "contains", "value": "a"})
    assert searched["result"] == [{"dimension": "tags", "value": "a", "count": 2}]
    with pytest.raises(TimelineError, match="steps of 1h"):
        native(
            "timeseries",
            granularity="minute",
            aggregations=[{"type": "hyperUnique", "name": "u", "fieldName": "users"}],
        )


def test_the_command_shows_estimates_and_can_escape_formulas(database):
    sql = "SELECT users, '=1+1' AS text, -1 AS number FROM clicks WHERE id = '0'"
    command = ["query", "--data-dir", str(database.directory), "--csv", "--escape-formulas", sql]
    assert CliRunner().invoke(timeline, command).output.splitlines() == ["users,text,number", "1,'=1+1,-1"]
