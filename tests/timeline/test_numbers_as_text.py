"""Numbers in CSV become numbers. Strings of JSON stay strings, and a query that orders their digits warns."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from corral.cli.timeline.query import query
from corral.timeline import native_queries
from corral.timeline.catalog import Catalog
from corral.timeline.database import Database
from corral.timeline.sql.statement import prepare, run
from tests.support.timeline_messages import sent, short, store, stored_rows


def as_csv(*columns: str, **more):
    return short(format={"type": "csv", "columns": list(columns)}, dimensions="all", **{"rollup": False} | more)


def types(home) -> dict[str, str]:
    return {
        column.name: str(column.type) for column in Catalog(home).manifest("clicks").columns[1:] if not column.merge
    }


@pytest.mark.parametrize("is_rolled_up", [False, True])
def test_numbers_in_csv_are_discovered(tmp_path, is_rolled_up):
    given = as_csv("distance", "price", "code", "card", "delay", rollup=is_rolled_up)
    lines = ["997,1.5,007,89490200001234567891,", "4983,\N{MINUS SIGN}10.25,12,1,\N{MINUS SIGN}3"]
    store(tmp_path, given, [sent(*map(str.encode, lines))])
    assert types(tmp_path) == {
        "distance": "long",
        "price": "double",
        "code": "string",
        "card": "string",
        "delay": "long",
    }
    sql = "SELECT MAX(distance), MIN(price), MIN(code), MAX(card), MIN(delay) FROM clicks"
    with Database(tmp_path) as database, run(database, prepare(database, sql, now_ms=0)) as result:
        assert list(result) == [(4983, -10.25, "007", "89490200001234567891", -3)]


def test_a_column_of_csv_widens_and_keeps_its_values(tmp_path):
    store(tmp_path, as_csv("a"), [sent(b"12")], [sent(b"1.50")], [sent(b"007"), sent(b"NA")], [sent(b"5")])
    assert stored_rows(tmp_path) == [("007",), ("1.50",), ("12",), ("5",), ("NA",)]


@pytest.mark.extra("iceberg")
def test_an_iceberg_table_gets_the_numbers_of_csv(tmp_path):
    from corral.timeline.iceberg.link import Link

    given = as_csv("distance", "price")
    store(tmp_path, given, [sent(b"997,1.5", "4983,\N{MINUS SIGN}2".encode())], link=Link())
    assert stored_rows(tmp_path) == [(997, 1.5), (4983, -2.0)]
    store(tmp_path, given, [sent(b"NA,007")], link=Link())
    assert stored_rows(tmp_path, "SELECT distance", "WHERE price = '007' OR price = '1.5'") == [("997",), ("NA",)]


def test_an_existing_string_column_stays_one(tmp_path):
    store(tmp_path, short(rollup=False, dimensions="all"), [sent({"a": "997"})])
    store(tmp_path, as_csv("a", "new"), [sent(b"4983,1")])
    assert types(tmp_path) == {"a": "string", "new": "long"}


@pytest.fixture(scope="module")
def flights(tmp_path_factory):
    home = tmp_path_factory.mktemp("flights")
    rows = [("997", "NA", "AA", "007", 1), ("4983", "-3", "UA", "120", 2), ("80", "12", "9E", "130", 3)]
    records = [dict(zip(("distance", "delay", "carrier", "code", "=n"), row, strict=True)) for row in rows]
    store(home, short(rollup=False, dimensions="all"), [sent(*records)])
    with Database(home) as database:
        yield database


def named(warnings) -> str:
    return " ".join(warning.split()[1] for warning in warnings if "holds numbers" in warning)


@pytest.mark.parametrize(
    ("sql", "columns"),
    [
        ("SELECT MAX(distance) FROM clicks", "distance"),
        ("SELECT MIN(NULLIF(delay, 'NA')) FILTER (WHERE carrier > 'A') FROM clicks", "delay"),
        ("SELECT COUNT(*) FROM clicks WHERE delay > distance", "delay distance"),
        ("SELECT COUNT(*) FROM clicks c WHERE c.distance BETWEEN '100' AND '2000'", "distance"),
        ("SELECT carrier FROM clicks ORDER BY Distance DESC", "distance"),
        ("SELECT * FROM clicks ORDER BY 2", "distance"),
        ("SELECT distance AS d FROM clicks GROUP BY 1 HAVING d > '5'", "distance"),
        ("SELECT RANK() OVER (ORDER BY delay) FROM clicks", "delay"),
        ("WITH t(x) AS (SELECT TRIM(distance) FROM clicks) SELECT MAX(x) FROM (SELECT * FROM t)", "distance"),
        ("SELECT carrier FROM clicks UNION ALL SELECT delay FROM clicks ORDER BY 1", "delay"),
        ("SELECT 1 FROM clicks WHERE carrier IN (SELECT GREATEST(delay, '0') FROM clicks)", "delay"),
        ("SELECT 1 FROM clicks a JOIN (VALUES ('1')) b(v) ON delay > 'x' JOIN clicks c ON TRUE", ""),
        ("SELECT SUM(distance), AVG(delay) FROM clicks WHERE distance > 1000 AND delay = '12'", ""),
        ("SELECT CAST(distance AS BIGINT) AS distance FROM clicks ORDER BY distance", ""),
        ("SELECT MAX(d) FROM (SELECT CAST(distance AS DOUBLE) AS d FROM clicks)", ""),
        ("SELECT CASE WHEN distance > 1000 THEN 'long' END FROM clicks ORDER BY 1", ""),
        ("SELECT MAX(carrier), MAX(code) FROM clicks", ""),
    ],
)
def test_sql_warns_if_it_orders_numbers_as_text(flights, sql, columns):
    assert named(prepare(flights, sql, now_ms=0).warnings) == columns


GROUPS = {"queryType": "groupBy", "granularity": "all", "dimensions": [{"dimension": "distance", "outputName": "d"}]}
BOUND = {"type": "bound", "dimension": "delay", "lower": "5"}


@pytest.mark.parametrize(
    ("given", "columns"),
    [
        (GROUPS, ""),
        (GROUPS | {"limitSpec": {"type": "default", "columns": ["d"]}}, "distance"),
        (GROUPS | {"limitSpec": {"type": "default", "columns": [{"dimension": "d", "dimensionOrder": "numeric"}]}}, ""),
        (GROUPS | {"filter": {"type": "not", "field": BOUND}}, "delay"),
        (GROUPS | {"filter": BOUND | {"ordering": "numeric"}}, ""),
        ({"queryType": "topN", "dimension": "delay", "threshold": 1, "metric": {"type": "dimension"}}, "delay"),
    ],
)
def test_native_queries_warn_too(flights, given, columns):
    given = {"dataSource": "clicks", "intervals": ["2000/2100"], "granularity": "all"} | given
    assert "".join(native_queries.run(flights, given, "id"))
    assert named(native_queries.find_warnings(flights, given)) == columns


@pytest.mark.parametrize(("option", "header"), [((), "=n,m"), (("--spreadsheet",), "'=n,m")])
def test_the_command_shows_the_warning_and_protects_the_header(flights, option, header):
    sql = 'SELECT MAX("=n") AS "=n", MAX(distance) AS m FROM clicks'
    result = CliRunner().invoke(query, [sql, "--csv", "--data-dir", str(flights.directory), *option])
    assert result.stdout.splitlines() == [header, "3,997"]
    assert 'write CAST("distance" AS DOUBLE)' in result.stderr
    assert ("as a formula" in result.stderr) is not bool(option)
