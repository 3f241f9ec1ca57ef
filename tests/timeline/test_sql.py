"""Statements of Druid's SQL over stored rows: what SELECT can do, and which files it opens."""

import json
from datetime import datetime

import pytest

from corral.timeline.columns import TIME, Column, ColumnType, Merge
from corral.timeline.database import Database
from corral.timeline.sql.parameters import read_parameters
from corral.timeline.sql.statement import prepare, run
from tests.support.timeline_data import make_data_set

HOUR_MS = 3_600_000
START_MS = 1_767_225_600_000  # 2026-01-01
COLUMNS = [
    Column(TIME, ColumnType.TIME),
    Column("region", ColumnType.STRING),
    Column("count", ColumnType.LONG, Merge.SUM),
    Column("price", ColumnType.DOUBLE, Merge.LAST),
    Column("users", ColumnType.DISTINCT, Merge.STATE),
    Column("delay", ColumnType.QUANTILES, Merge.STATE),
]
REGIONS = [None, "north", "south"]


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    """Three days; every eight hours a row for each region."""
    home = tmp_path_factory.mktemp("home")
    rows = [
        {
            TIME: f"2026-01-{day:02}T{hour:02}:00:00Z",
            "region": region,
            "count": day * 100 + hour,
            "price": day + place / 10,
            "users": [f"{region}-{day}"],
            "delay": [hour, hour + 1],
        }
        for day in (1, 2, 3)
        for hour in (0, 8, 16)
        for place, region in enumerate(REGIONS)
    ]
    make_data_set(home, "visits", rows, COLUMNS)
    make_data_set(home, "regions", [{TIME: "2026-01-01T00:00:00Z", "region": "north", "head": "Ann"}])
    with Database(home) as opened:
        yield opened


def translate(database, sql, parameters=(), **context):
    given = read_parameters([{"type": kind, "value": value} for kind, value in parameters])
    return prepare(database, sql, now_ms=START_MS + 48 * HOUR_MS, parameters=given, context=context)


def answer(database, sql, parameters=(), **context):
    with run(database, translate(database, sql, parameters, **context)) as result:
        return list(result)


def test_rows_are_grouped_by_time(database):
    sql = """SELECT FLOOR(__time TO DAY) AS "day", COUNT(*), SUM("count") AS total FROM druid.visits
        WHERE region = 'north' GROUP BY FLOOR(__time TO DAY) HAVING SUM("count") > 400 ORDER BY total DESC"""
    assert answer(database, sql) == [(datetime(2026, 1, 3), 3, 924), (datetime(2026, 1, 2), 3, 624)]  # noqa: DTZ001


def test_groups_are_sorted_without_order_by(database):
    days = [row[0].day for row in answer(database, "SELECT FLOOR(__time TO DAY), COUNT(*) FROM visits GROUP BY 1")]
    assert days == [1, 2, 3]
    for ending in ("", " ORDER BY COUNT(*) DESC"):  # all counts are equal
        hours = f"SELECT region, EXTRACT(HOUR FROM __time), COUNT(*) FROM visits GROUP BY 2, 1{ending} LIMIT 4"
        assert [row[:2] for row in answer(database, hours)] == [(None, 0), ("north", 0), ("south", 0), (None, 8)]
    assert answer(database, "SELECT DISTINCT region FROM visits") == [(region,) for region in REGIONS]
    listed = "SELECT ARRAY_AGG(DISTINCT region), STRING_AGG(DISTINCT region, ',') FROM visits"
    assert answer(database, listed) == [(REGIONS, "north,south")]


def test_the_first_value_can_be_null(database):
    values = "(VALUES (NULL, TIMESTAMP '2026-01-01'), ('a', TIMESTAMP '2026-01-02')) AS v(x, t)"
    assert answer(database, f"SELECT EARLIEST_BY(x, t), LATEST_BY(x, t) FROM {values}") == [(None, "a")]


def test_sketches_and_last_values_are_merged(database):
    sql = """SELECT region, COUNT(DISTINCT users), APPROX_COUNT_DISTINCT_DS_HLL(users), LATEST(price), EARLIEST(price),
        APPROX_QUANTILE_DS(delay, 0.5), DS_GET_QUANTILES(DS_QUANTILES_SKETCH(delay), 0, 1)
        FROM visits GROUP BY 1 ORDER BY 1"""
    assert answer(database, sql) == [
        (None, 3, 3, 3.0, 1.0, 8.5, [0.0, 17.0]),
        ("north", 3, 3, 3.1, 1.1, 8.5, [0.0, 17.0]),
        ("south", 3, 3, 3.2, 1.2, 8.5, [0.0, 17.0]),
    ]


def test_null_comes_first(database):
    sql = "SELECT DISTINCT region FROM visits ORDER BY region"
    assert answer(database, sql) == [(None,), ("north",), ("south",)]
    assert answer(database, f"{sql} DESC") == [("south",), ("north",), (None,)]
    assert answer(database, f"{sql} NULLS LAST LIMIT 1") == [("north",)]


def test_queries_inside_of_queries(database):
    sql = """WITH busy AS (SELECT region, SUM("count") AS total FROM visits GROUP BY region),
        best(most) AS (SELECT MAX(total) FROM busy)
        SELECT b.region, r.head, most FROM busy b LEFT JOIN regions r ON b.region = r.region, best
        WHERE total = most AND b.region IN (SELECT region FROM visits) AND EXISTS (SELECT 1 FROM regions x
        WHERE x.region = b.region) ORDER BY 1"""
    assert answer(database, sql) == [("north", "Ann", 1872)]
    sql = "SELECT region FROM regions UNION ALL SELECT region FROM visits WHERE region = 'south' ORDER BY 1 LIMIT 2"
    assert answer(database, sql) == [("north",), ("south",)]
    sql = "SELECT x.a FROM visits CROSS JOIN UNNEST(MV_TO_ARRAY(region)) AS x(a) GROUP BY x.a ORDER BY 1"
    assert answer(database, sql) == [(None,), ("north",), ("south",)]  # as in Druid, null gives one row
    assert answer(database, "SELECT * FROM (VALUES (1, 'a'), (2, NULL)) AS v(x, y) WHERE x = 2") == [(2, None)]
    assert answer(database, "SELECT region, head FROM visits JOIN regions USING (region) LIMIT 1") == [("north", "Ann")]


def test_totals_and_windows(database):
    sql = 'SELECT region, SUM("count"), GROUPING(region) FROM visits GROUP BY ROLLUP (region) ORDER BY 3, 1'
    assert answer(database, sql) == [(None, 1872, 0), ("north", 1872, 0), ("south", 1872, 0), (None, 5616, 1)]
    sql = """SELECT "count", SUM("count") OVER w, ROW_NUMBER() OVER (ORDER BY __time) FROM visits WHERE region = 'north'
        WINDOW w AS (ORDER BY __time ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) ORDER BY __time LIMIT 2"""
    assert answer(database, sql) == [(100, 100, 1), (108, 208, 2)]


def test_parameters(database):
    sql = "SELECT COUNT(*), '?' FROM visits WHERE region = ? AND __time >= ? AND \"count\" IN (?, ?) -- ?"
    given = [("VARCHAR", "north"), ("TIMESTAMP", "2026-01-02"), ("BIGINT", 200), ("DOUBLE", 308.0)]
    assert answer(database, sql, given) == [(2, "?")]
    assert answer(database, "SELECT ? || 'b', ?", [("VARCHAR", "it's \\ "), ("BIGINT", None)]) == [("it's \\ b", None)]


def test_settings(database):
    sql = "SELECT COUNT(DISTINCT region) FROM visits"
    assert answer(database, sql, useApproximateCountDistinct=False) == [(2,)]
    assert len(answer(database, "SELECT * FROM visits", sqlOuterLimit=4)) == 4
    statement = translate(database, "SET sqlQueryId = 'mine'; SET timeout = 1500; SELECT 1", sqlQueryId="other")
    assert (statement.query_id, statement.settings.time_limit_s) == ("mine", 1.5)


@pytest.mark.parametrize(
    ("condition", "hours"),
    [
        ("__time >= TIMESTAMP '2026-01-02 00:00:00' AND __time < TIMESTAMP '2026-01-03 00:00:00'", (24, 48)),
        ("TIMESTAMP '2026-01-02' < __time AND (region = 'x' OR __time < '2026-01-01')", (24, None)),
        ("TIME_IN_INTERVAL(__time, '2026-01-02/PT1H') AND region = 'x'", (24, 25)),
        ("__time > CURRENT_TIMESTAMP - INTERVAL '1' DAY", (24, None)),
        ("__time >= TIME_SHIFT(TIME_PARSE('2026-01-01T02:00:00+02:00'), 'P1D', 1)", (24, None)),
        ("__time < MILLIS_TO_TIMESTAMP(1767229200000)", (None, 1)),
        ("__time < (SELECT MAX(__time) FROM regions)", (None, None)),
        ("NOT (__time < '2026-01-02')", (None, None)),
    ],
)
def test_only_needed_files_are_opened(database, condition, hours):
    expected = tuple(None if hour is None else START_MS + hour * HOUR_MS for hour in hours)
    for source in ("visits", "(SELECT * FROM visits) AS virtual_table", "(SELECT region, __time FROM visits) x"):
        tables = translate(database, f"SELECT COUNT(*) FROM {source} WHERE {condition}").tables
        assert tables["#1"] == ("visits", *expected)


def test_a_limit_comes_before_the_condition_around_it(database):
    """Otherwise other rows would be among the first three."""
    sql = "SELECT COUNT(*) FROM (SELECT * FROM visits ORDER BY __time LIMIT 3) AS x WHERE __time >= '2026-01-02'"
    assert answer(database, sql) == [(0,)]


def test_tables_that_describe_the_data_sets(database):
    sql = "SELECT TABLE_NAME FROM INFORMATION_SCHEMA.TABLES WHERE TABLE_SCHEMA = 'druid'"
    assert answer(database, sql) == [("regions",), ("visits",)]
    sql = """SELECT "COLUMN_NAME", DATA_TYPE, JDBC_TYPE, IS_NULLABLE, COLUMN_DEFAULT
        FROM INFORMATION_SCHEMA.COLUMNS WHERE TABLE_NAME = 'visits'"""
    assert answer(database, sql) == [
        ("__time", "TIMESTAMP", 93, "NO", ""),
        ("region", "VARCHAR", 12, "YES", ""),
        ("count", "BIGINT", -5, "YES", ""),
        ("price", "DOUBLE", 8, "YES", ""),
        ("users", "OTHER", 1111, "YES", ""),
        ("delay", "OTHER", 1111, "YES", ""),
    ]
    sql = "SELECT datasource, SUM(num_rows), COUNT(*) FROM sys.segments WHERE is_active = 1 GROUP BY 1 ORDER BY 1"
    assert answer(database, sql) == [("regions", 1, 1), ("visits", 27, 3)]
    assert answer(database, "SELECT COUNT(*) FROM sys.tasks") == [(0,)]
    assert answer(database, "SELECT COUNT(*) > 100 FROM INFORMATION_SCHEMA.ROUTINES") == [(True,)]


def test_explain(database):
    [(plan, resources, attributes)] = answer(database, "EXPLAIN PLAN FOR SELECT region FROM visits")
    assert '"region"' in json.loads(plan)[0]["query"]["sql"]
    assert json.loads(resources) == [{"name": "visits", "type": "DATASOURCE"}]
    assert json.loads(attributes) == {"statementType": "SELECT"}
