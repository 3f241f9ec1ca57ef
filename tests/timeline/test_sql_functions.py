"""Druid's functions and operators: each expression, and what Druid's documentation says it gives."""

from datetime import date, datetime

import pytest

from corral.timeline.columns import TIME, Column, ColumnType, Merge
from corral.timeline.database import Database
from corral.timeline.sql.errors import PlanError, SqlError, SqlSyntaxError, UnsupportedError
from corral.timeline.sql.statement import prepare, run
from tests.support.timeline_data import make_data_set

NOW_MS = 1_767_268_800_000  # 2026-01-01 12:00


def at(text):
    return datetime.fromisoformat(text)


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    columns = [
        Column(TIME, ColumnType.TIME),
        Column("name", ColumnType.STRING),
        Column("nothing", ColumnType.STRING),
        Column("count", ColumnType.LONG, Merge.SUM),
    ]
    make_data_set(home, "one", [{TIME: "2026-03-29T00:30:00Z", "name": "it's", "count": 7}], columns)
    with Database(home) as opened:
        yield opened


def answer(database, sql, **context):
    with run(database, prepare(database, sql, now_ms=NOW_MS, context=context)) as result:
        return list(result)


ROW_VALUES = {
    # Numbers.
    "7 / 2": 3,
    "7 / 2.0": 3.5,
    '"count" / 2': 3,
    '"count" / 0': None,
    "-7 / 2 + 1.5": -1.5,
    "MOD(7, 4) + 7 % 4": 6,
    "ABS(-3)": 3,
    "CEIL(1.2) + FLOOR(-1.2)": 0.0,
    "TRUNCATE(1234.567, 2)": 1234.56,
    "TRUNC(-1.9)": -1.0,
    "ROUND(1.256, 2)": 1.26,
    "POWER(2, 10)": 1024.0,
    "DIV(7, 2)": 3,
    "SAFE_DIVIDE(7, 0)": None,
    "BITWISE_XOR(5, 1)": 4,
    "GREATEST(1, NULL, 3)": 3,
    "HUMAN_READABLE_BINARY_BYTE_FORMAT(1048576)": "1.00 MiB",
    "HUMAN_READABLE_DECIMAL_FORMAT(1048576, 1)": "1.0 M",
    "PARSE_LONG('ff', 16)": 255,
    "CAST('foo' AS BIGINT)": None,
    "CAST('12' AS BIGINT) + 1": 13,
    # Text.
    "'a' || 1 || 'b'": "a1b",
    "U&'fo\\00F6'": "foö",
    "name || '\\'": "it's\\",
    "SUBSTRING('abcdef', 2, 3)": "bcd",
    "SUBSTRING('abcdef' FROM 5)": "ef",
    "POSITION('c' IN 'abc')": 3,
    "POSITION('a' IN 'aba' FROM 2)": 3,
    "STRPOS('abc', 'x')": 0,
    "TRIM(BOTH 'x' FROM 'xax')": "a",
    "TRIM('  a ')": "a",
    "BTRIM('xax', 'x') || LTRIM(' b') || RTRIM('c ')": "abc",
    "LPAD('7', 3, '0')": "007",
    "RPAD('abc', 2)": "ab",
    "REGEXP_REPLACE('a1b2', '([0-9])', '<$1>')": "a<1>b<2>",
    "REGEXP_EXTRACT('user-42', '([a-z]+)-([0-9]+)', 2)": "42",
    "REGEXP_LIKE('abc', 'b')": True,
    "ICONTAINS_STRING('Abc', 'aB')": True,
    "CHAR_LENGTH('abc')": 3,
    "DECODE_BASE64_UTF8('YWJj')": "abc",
    "NVL(nothing, 'x')": "x",
    "NULLIF(name, 'it''s')": None,
    "CASE WHEN \"count\" > 5 THEN 'many' ELSE 'few' END": "many",
    "CASE name WHEN 'x' THEN 1 END": None,
    "STRING_FORMAT('%s-%03d', name, 7)": "it's-007",
    "IPV4_PARSE('192.168.0.1')": 3232235521,
    "IPV4_PARSE('192.168.0.256')": None,
    "IPV4_STRINGIFY(3232235521)": "192.168.0.1",
    "IPV4_MATCH('192.168.0.1', '192.168.0.0/16')": True,
    # Conditions.
    "name LIKE 'it%' AND name NOT LIKE 'x%'": True,
    "'50%' LIKE '50!%' ESCAPE '!'": True,
    '"count" BETWEEN 7 AND 8': True,
    '"count" NOT BETWEEN 7 AND 8': False,
    '"count" IN (1, 7)': True,
    "name NOT IN ('a', 'b')": True,
    "name = ANY(ARRAY['a', 'it''s'])": True,
    "nothing IS NULL": True,
    "nothing = 'x'": None,
    "(nothing = 'x') IS NOT TRUE": True,
    "nothing = 'x' IS NULL": True,
    '"count" > 5 IS FALSE': False,
    "nothing IS DISTINCT FROM 'x'": True,
    "\"count\" = '7'": True,
    # Times.
    "FLOOR(__time TO HOUR)": at("2026-03-29T00:00"),
    "CEIL(__time TO DAY)": at("2026-03-30T00:00"),
    "DATE_TRUNC('week', __time)": at("2026-03-23T00:00"),
    "DATE_TRUNC('decade', __time)": at("2020-01-01T00:00"),
    "TIME_FLOOR(__time, 'PT20M')": at("2026-03-29T00:20"),
    "TIME_FLOOR(__time, 'P2D')": at("2026-03-28T00:00"),
    "TIME_FLOOR(__time, 'PT1H', TIMESTAMP '2026-01-01 00:45:00')": at("2026-03-28T23:45"),
    "TIME_FLOOR(__time, 'P1D', NULL, 'America/New_York')": at("2026-03-28T04:00"),
    "TIME_CEIL(__time, 'PT1H')": at("2026-03-29T01:00"),
    "TIME_SHIFT(__time, 'P1M', -1)": at("2026-02-28T00:30"),
    "TIME_SHIFT(__time, 'P1D', 1, 'Europe/Zurich')": at("2026-03-29T23:30"),
    "TIMESTAMPADD(HOUR, 2, __time)": at("2026-03-29T02:30"),
    "TIMESTAMPDIFF(HOUR, __time, TIMESTAMP '2026-03-29 03:00:00')": 2,
    "TIMESTAMPDIFF(MONTH, TIMESTAMP '2026-01-31 00:00:00', TIMESTAMP '2026-03-30 00:00:00')": 1,
    "__time + INTERVAL '1' DAY": at("2026-03-30T00:30"),
    "__time - INTERVAL '1 01:30' DAY TO MINUTE": at("2026-03-27T23:00"),
    "__time - INTERVAL '1-1' YEAR TO MONTH": at("2025-02-28T00:30"),
    "CURRENT_TIMESTAMP - INTERVAL '1' HOUR * 2": at("2026-01-01T10:00"),
    "CURRENT_DATE": date(2026, 1, 1),
    "EXTRACT(DOW FROM __time)": 7,
    "TIME_EXTRACT(__time, 'HOUR', 'Asia/Kolkata')": 6,
    "YEAR(__time) * 100 + MONTH(__time)": 202603,
    "TIME_PARSE('2026-01-01T02:00:00+02:00')": at("2026-01-01T00:00"),
    "TIME_PARSE('01.02.2026', 'dd.MM.yyyy')": at("2026-02-01T00:00"),
    "TIME_PARSE('never')": None,
    "TIME_PARSE('2026-01-01 00:00:00', NULL, 'Asia/Tokyo')": at("2025-12-31T15:00"),
    "TIME_FORMAT(__time, 'yyyy-MM-dd HH:mm')": "2026-03-29 00:30",
    "TIME_IN_INTERVAL(__time, '2026-03-29/p1d')": True,
    'MILLIS_TO_TIMESTAMP("count" * 1000)': at("1970-01-01T00:00:07"),
    "TIMESTAMP_TO_MILLIS(__time)": 1_774_744_200_000,
    "CAST(__time AS DATE)": date(2026, 3, 29),
    "CAST(__time AS VARCHAR)": "2026-03-29 00:30:00",
    "CAST('2026-01-01 10:00:00' AS TIMESTAMP)": at("2026-01-01T10:00"),
    "__time > '2026-03-29'": True,
    "__time = TIMESTAMP '2026-03-29 00:30:00'": True,
    # Arrays and JSON.
    "ARRAY[1, 2][1]": 1,
    "ARRAY_LENGTH(ARRAY['a', 'b'])": 2,
    "ARRAY_OFFSET(ARRAY['a', 'b'], 0)": "a",
    "ARRAY_TO_STRING(ARRAY_CONCAT(ARRAY['a'], ARRAY['b']), '-')": "a-b",
    "MV_CONTAINS(name, 'it''s')": True,
    "STRING_TO_ARRAY('a,b', ',')": ["a", "b"],
    "JSON_VALUE('{\"a\": {\"b\": 5}}', '$.a.b' RETURNING BIGINT)": 5,
}
GROUP_VALUES = {
    "COUNT(*)": 1,
    "COUNT(nothing, name)": 1,
    "SUM(\"count\") FILTER (WHERE name = 'x')": None,
    'AVG("count")': 7.0,
    "STRING_AGG(DISTINCT name, ',' ORDER BY name)": "it's",
    "ARRAY_AGG(name)": ["it's"],
    "LATEST(name, 100) || EARLIEST_BY(name, __time)": "it'sit's",
    'DS_GET_QUANTILE(DS_QUANTILES_SKETCH("count"), 0.5)': 7.0,
    "HLL_SKETCH_ESTIMATE(DS_HLL(name))": 1.0,
}


def test_functions_give_what_druid_documents(database):
    # In few statements, because each costs some milliseconds.
    for group in (ROW_VALUES, GROUP_VALUES):
        [found] = answer(database, f"SELECT {', '.join(group)} FROM one")
        wrong = {
            expression: (value, expected)
            for value, (expression, expected) in zip(found, group.items(), strict=True)
            if value != expected or type(value) is not type(expected)
        }
        assert not wrong


def test_the_time_zone_of_a_statement(database):
    """The day of 29 March 2026 has 23 hours in Zurich."""
    sql = (
        "SELECT FLOOR(__time TO DAY), CEIL(__time TO DAY), TIMESTAMP '2026-03-29 03:00:00', EXTRACT(HOUR FROM __time), "
        "CAST(__time AS VARCHAR), TIME_PARSE('2026-03-29T00:00:00Z'), __time + INTERVAL '1' MONTH, "
        "TIME_FORMAT(__time) FROM one"
    )
    expected = (
        at("2026-03-28T23:00"),
        at("2026-03-29T22:00"),
        at("2026-03-29T01:00"),
        1,
        "2026-03-29 01:30:00",
        at("2026-03-29T00:00"),
        at("2026-04-28T23:30"),
        "2026-03-29T01:30:00.000+01:00",
    )
    assert answer(database, sql, sqlTimeZone="Europe/Zurich") == [expected]
    assert answer(database, f"SET sqlTimeZone = 'Europe/Zurich'; {sql};", sqlTimeZone="UTC") == [expected]


@pytest.mark.parametrize(
    ("sql", "kind", "problem"),
    [
        ("SELECT regoin FROM one", PlanError, "no column regoin; there are __time, name"),
        ("SELECT nam FROM one", PlanError, "did you mean name"),
        ("SELECT x.name FROM one", PlanError, "no table x in FROM"),
        ("SELECT name FROM two", PlanError, "no datasource two; there are one"),
        ("SELECT name FROM one, one", PlanError, "two tables named one"),
        ("SELECT name FROM one a, one b", PlanError, "ambiguous: a and b"),
        ("SELECT 1 FROM INFORMATION_SCHEMA.TABLE", PlanError, "there are SCHEMATA, TABLES"),
        ("SELECT SUMM(name) FROM one", UnsupportedError, "no function SUMM; did you mean SUM"),
        ("SELECT LOWER(name, 1) FROM one", PlanError, "LOWER cannot have 2 arguments"),
        ("SELECT TIME_FLOOR(__time, '1 hour') FROM one", PlanError, "not an ISO 8601 period"),
        ("SELECT TIMESTAMP 'yesterday'", PlanError, "not an ISO 8601 time"),
        ("SELECT name FROM one ORDER BY 2", PlanError, "ORDER BY 2: there are only 1"),
        ("SELECT name FROM one WHERE name = ?", PlanError, "1 question marks, but there are 0"),
        ("SELECT name FROM one WHERE", SqlSyntaxError, "something is missing after this"),
        ("SELECT 'x", SqlSyntaxError, "a quote may be missing"),
        ("SELECT 1; SELECT 2", PlanError, "only one statement"),
        ("DROP TABLE one", UnsupportedError, "only SELECT"),
        ("SELECT * FROM TABLE(EXTERN('a', 'b', 'c'))", UnsupportedError, "EXTERN"),
        (" ", SqlSyntaxError, "no statement"),
        (f"SELECT {'+'.join('1' * 5000)}", PlanError, "too many levels"),
        ("SET sqlTimeZone = 'Mars'; SELECT 1", PlanError, "not a known time zone"),
    ],
)
def test_errors_name_what_is_wrong(database, sql, kind, problem):
    with pytest.raises(SqlError, match=problem) as caught:
        answer(database, sql)
    assert type(caught.value) is kind
