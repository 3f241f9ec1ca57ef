"""Druid's filters, expressions, periods and granularities, run by DuckDB."""

from __future__ import annotations

from zoneinfo import ZoneInfo

import duckdb
import pytest

from corral.timeline.engine import connect
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.filters import translate_filter
from corral.timeline.expressions.granularity import parse_granularity
from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.language import translate
from corral.timeline.expressions.periods import (
    EVER,
    format_instant,
    parse_instant,
    parse_interval,
    parse_intervals,
    parse_period,
    parse_zone,
)
from corral.timeline.expressions.scope import Scope, Value, ValueType
from corral.timeline.expressions.zones import to_local

COLUMNS = {
    "__time": Value("__time", ValueType.TIME),
    "region": Value("region", ValueType.STRING),
    "code": Value("code", ValueType.STRING),
    "added": Value("added", ValueType.LONG),
    "price": Value("price", ValueType.DOUBLE),
    "when": Value('"when"', ValueType.STRING),
    "extra": Value("extra", ValueType.JSON),
}
ROWS = """(VALUES
    (1, TIMESTAMP '2026-03-29 01:30:00.250', 'Zürich', 'a2', 5, 1.5, '2026-01-31T12:00:00+02:00',
        '{"user": {"id": 7}}'),
    (2, TIMESTAMP '2026-03-29 12:00:00', 'Basel', 'a10', -7, 2.5, '2026-01-31', NULL),
    (3, TIMESTAMP '2026-04-01 00:00:00', NULL, 'b', NULL, NULL, 'never', '{"user": {"id": "x"}}'),
    (4, TIMESTAMP '2026-04-02 23:59:59', '', '10', 0, -0.5, NULL, '{}')
    ) AS t(id, __time, region, code, added, price, "when", extra)"""


@pytest.fixture(scope="module")
def connection():
    with connect() as opened:
        yield opened


def value_of(connection, expression, row=1):
    scope = Scope(COLUMNS)
    value = translate(expression, scope)
    sql = f"SELECT {value.sql} FROM {ROWS} WHERE id = {row}"
    return connection.execute(sql, scope.parameters).fetchall()[0][0]


def matching(connection, given):
    scope = Scope(COLUMNS)
    condition = translate_filter(given, scope)
    rows = connection.execute(f"SELECT id FROM {ROWS} WHERE {condition} ORDER BY id", scope.parameters).fetchall()
    return [row[0] for row in rows]


# fmt: off
EXPRESSIONS = [
    # Operators: the type decides, and && is as strong as ||.
    ("1 + 2 * 3", 7), ("(1 + 2) * 3", 9), ("2 ^ 3 ^ 2", 512), ("-2 ^ 2", 4), ("7 / 2", 3), ("-7 / 2", -3),
    ("-7 % 4", -3),
    ("7 / 2.", 3.5), ("7 / 0", None), ("'a' + 'b'", "ab"), ("'1' + 2", 3.0), ("added + price", 6.5), ("1 < 2", 1),
    ("1 == 1.0", 1), ("'a' != 'b'", 1), ("1 || 0 && 0", 0), ("!(added > 3)", 0), ("added > 3 && region == 'Zürich'", 1),
    ("missing + 1", None), ("missing == null", None), ("1e2", 100.0), ("100 && 11", 1), ("'troo' || 'true'", 1),
    # Conditions.
    ("if(added > 3, 'many', 'few')", "many"), ("if(0.5, 1, 2.5)", 1.0), ("nvl(missing, 'x')", "x"),
    ("case_searched(added > 9, 'a', added > 3, 'b', 'c')", "b"), ("case_searched(added > 9, 'a')", None),
    ("case_simple(region, 'Basel', 1, 'Zürich', 2, 3)", 2), ("isnull(missing)", 1), ("notnull(region)", 1),
    ("greatest(1, null, 2.5)", 2.5), ("least('b', 'a')", "a"), ("greatest()", None), ("cast('12.9', 'LONG')", 12),
    ("cast(12, 'STRING')", "12"), ("cast('x', 'DOUBLE')", None), ("max(1, 2)", 2), ("coalesce(null, 3)", 3),
    # Numbers.
    ("abs(-5)", 5), ("floor(-1.5)", -2.0), ("ceil(1.2)", 2.0), ("round(2.345, 2)", 2.35), ("round(1234, -2)", 1200),
    ("sqrt(16)", 4.0), ("pow(2, 10)", 1024.0), ("div(7, 2)", 3), ("safe_divide(1, 0)", None), ("signum(-3)", -1.0),
    ("rint(2.5)", 2.0), ("hypot(3, 4)", 5.0), ("bitwiseAnd(6, 3)", 2), ("bitwiseXor(6, 3)", 5), ("log10(1000)", 3.0),
    ("copysign(3, -1)", -3.0), ("remainder(5, 3)", -1.0), ("bitwiseComplement(0)", -1), ("bitwiseShiftLeft(1, 4)", 16),
    # Text.
    ("concat(region, '-', added)", "Zürich-5"), ("substring(region, 1, 3)", "üri"), ("substring(region, 3, -1)", "ich"),
    ("strlen(region)", 6), ("strpos(region, 'ich')", 3), ("strpos(region, 'x')", -1), ("strpos('aXbX', 'X', 2)", 3),
    ("upper('ab')", "AB"), ("left('abc', 2)", "ab"), ("right('abc', 2)", "bc"), ("reverse('abc')", "cba"),
    ("repeat('ab', 2)", "abab"), ("repeat('ab', -1)", None), ("trim('  a ')", "a"), ("ltrim('xxa', 'x')", "a"),
    ("lpad('a', 3, '-')", "--a"), ("rpad('abc', 2, '')", "ab"), ("replace('aba', 'a', 'c')", "cbc"),
    ("like(region, 'Z%')", 1), ("like('a%b', 'a|%b', '|')", 1), ("contains_string(region, 'ICH')", 0),
    ("icontains_string(region, 'ICH')", 1), ("regexp_extract(code, '[a-z]([0-9]+)', 1)", "2"),
    ("regexp_extract(code, 'x')", None), ("regexp_like(code, '[0-9]$')", 1), ("parse_long('ff', 16)", 255),
    (r"regexp_replace('john doe', '(\\w+) (\\w+)', '$2 $1')", "doe john"), ("parse_long('x')", None),
    (r"'it\'s \u00fc'", "it's ü"), ('"region"', "Zürich"),
    # Time: milliseconds.
    ("__time", 1774747800250), ("timestamp_floor(__time, 'PT1H')", 1774746000000),
    ("timestamp_floor(__time, 'P1D', null, 'Europe/Zurich')", 1774738800000),
    ("timestamp_ceil(__time, 'P1D', null, 'Europe/Zurich')", 1774821600000), ("timestamp_ceil(0, 'P1D')", 0),
    ("timestamp_shift(__time, 'P1M', -1)", 1772242200250), ("timestamp_extract(__time, 'DOW')", 7),
    ("timestamp_shift(0, 'P1D', 1, 'Europe/Zurich')", 86400000),
    ("timestamp_extract(__time, 'HOUR', 'Asia/Tokyo')", 10),
    ("timestamp_extract(__time, 'EPOCH')", 1774747800), ("timestamp_format(__time)", "2026-03-29T01:30:00.250Z"),
    ("timestamp_format(__time, 'yyyy-MM-dd HH:mm:ss.SSS')", "2026-03-29 01:30:00.250"),
    ("timestamp_format(__time, 'HH', 'Europe/Zurich')", "03"),  # the clocks have just changed
    ("timestamp_parse(when)", 1769853600000), ("timestamp('2026-01-31')", 1769817600000),
    ("timestamp_parse('x')", None),
    ("timestamp_parse('2026-01-31 01:00', null, 'Europe/Zurich')", 1769817600000),
    ("unix_timestamp('1970-01-02')", 86400),
    ("timestamp_parse('31.01.2026', 'dd.MM.yyyy')", 1769817600000), ("timestamp_floor('3600001', 'PT1H')", 3600000),
    # Arrays and JSON.
    ("array_length(string_to_array('a,b', ','))", 2), ("array_to_string(['a', 'b'], '-')", "a-b"),
    ("array_contains([1, 2], 2)", 1), ("array_contains([1, 2], [2, 3])", 0), ("array_offset(['a', 'b'], 1)", "b"),
    ("array_offset([1], -1)", None), ("array_ordinal(array(1, 2), 1)", 1), ("array_offset_of(['a'], 'b')", None),
    ("array_overlap([1, 2], [2, 3])", 1), ("array_append([1], 2)", [1, 2]), ("array_slice([1, 2, 3], 1, 3)", [2, 3]),
    ("array_concat([1], [2.5])", [1, 2]), ("<LONG>[]", []), ("array_prepend('z', ['a'])", ["z", "a"]),
    ("cast([1.9, -1.9], 'ARRAY<LONG>')", [1, -1]), ("cast(['1.9', 'x'], 'ARRAY<LONG>')", [1, None]),
    ("json_value(extra, '$.user.id', 'LONG')", 7), ("json_value(extra, '$.nothing')", None),
    ("json_query(extra, '$.user')", '{"id":7}'), ("json_value(extra, '$.user')", None),
    ("json_keys(extra, '$.user')", ["id"]),
    # What Druid 33 itself gives where one might expect something else.
    ("'10' < 9", 0), ("'10' < '9'", 1), ("5.5 % 2", 1.5), ("1 == '1'", 1), ("region + 1", None),
    ("if('x', 1, 2)", 2), ("nvl('', 'x')", ""), ("substring('abc', 3, 1)", None), ("repeat('a', 0)", None),
    ("lpad('a', 0, 'x')", None), ("left('abc', 9)", "abc"), ("parse_long('12.5')", None), ("max(1, null)", None),
    ("greatest('10', 9)", "9"), ("div(7.9, 2)", 3), ("cast(-1.9, 'LONG')", -1), ("notfalse(null)", 1),
    ("round(-2.5)", -3.0), ("round(155, -1)", 160), ("regexp_extract('abc', 'z*')", ""),
    ("timestamp_floor(__time, 'P2W')", 1774483200000), ("timestamp_floor(__time, 'P7D')", 1774483200000),
    ("timestamp_floor(__time, 'P5D', null, 'Europe/Zurich')", 1774652400000),
    ("timestamp_floor(__time, 'P2M', null, 'Europe/Zurich')", 1772319600000), ("timestamp_floor(-1, 'P1D')", -86400000),
    ("timestamp_extract(-1500, 'EPOCH')", -1), ("timestamp_extract(__time, 'DAY', 'America/Los_Angeles')", 28),
    ("timestamp_format(__time, null, 'Europe/Zurich')", "2026-03-29T03:30:00.250+02:00"),
    ("timestamp_format(__time, 'yyyy-MM-dd HH:mm Z', 'Europe/Zurich')", "2026-03-29 03:30 +0200"),
    ("timestamp_format(__time, 'xxxx-ww-e')", "2026-13-7"), ("timestamp_parse('1769817600000')", None),
    ("string_to_array('a,b,', ',')", ["a", "b"]), ("array_set_add([2, 1], 1)", [1, 2]),
    ("ipv4_parse('192.168.0.1')", 3232235521), ("ipv4_match('192.168.0.1', '192.168.0.0/16')", 1),
    ("ipv4_stringify(3232235521)", "192.168.0.1"), ("ipv4_parse('192.168.0')", None),
    ("decode_base64_utf8('aGVsbG8=')", "hello"),
]
# fmt: on


def test_expressions(connection):
    wrong = []
    for expression, expected in EXPRESSIONS:
        try:
            found = value_of(connection, expression)
        except (SpecificationError, duckdb.Error) as error:
            found = error
        if found != expected or type(found) is not type(expected):
            wrong.append((expression, expected, found))
    assert not wrong


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("bloom_filter_test(a, 'b')", "the function bloom_filter_test is not supported"),
        ("map((x) -> x + 1, a)", "lambda expressions are not supported"),
        ("1 +", "a value was expected instead of the end, at character 4"),
        ("a b", "b was not expected, at character 3"),
        ("strlen()", "strlen needs 1 arguments, not 0"),
        ("timestamp_floor(__time, region)", "argument 2 must be a literal"),
        ("timestamp_floor(__time, 'P1Y1D')", "not a mixture"),
        ("'a", "this cannot be read, at character 1"),
        ("(" * 150 + "1", "nested too deeply"),
        (7, "7 is not an expression"),
    ],
    ids=range(10),
)
def test_a_wrong_expression_is_explained(expression, message):
    with pytest.raises(SpecificationError, match="virtualColumns") as caught:
        translate(expression, Scope(COLUMNS), "virtualColumns[0].expression")
    assert message in str(caught.value)


LOOKUP = {"type": "lookup", "lookup": {"type": "map", "map": {"Basel": "BS", "Zürich": "ZH"}}}
# fmt: off
FILTERS = [
    (None, [1, 2, 3, 4]),
    ({"type": "selector", "dimension": "region", "value": "Basel"}, [2]),
    ({"type": "selector", "dimension": "region", "value": None}, [3]),
    ({"type": "selector", "dimension": "region", "value": ""}, [4]),
    ({"type": "selector", "dimension": "added", "value": "5"}, [1]),
    ({"type": "selector", "dimension": "added", "value": "five"}, []),
    ({"type": "not", "field": {"type": "selector", "dimension": "region", "value": "Basel"}}, [1, 4]),
    ({"type": "not", "field": {"type": "selector", "dimension": "added", "value": "five"}}, [1, 2, 4]),
    ({"type": "equals", "column": "price", "matchValueType": "DOUBLE", "matchValue": 2.5}, [2]),
    ({"type": "null", "column": "added"}, [3]),
    ({"type": "in", "dimension": "region", "values": ["Basel", None]}, [2, 3]),
    ({"type": "not", "field": {"type": "in", "dimension": "region", "values": ["Basel", None]}}, [1, 4]),
    ({"type": "in", "dimension": "added", "values": ["5", 0, "x"]}, [1, 4]),
    ({"type": "in", "dimension": "added", "values": []}, []),
    ({"type": "bound", "dimension": "region", "lower": "B", "upper": "C"}, [2]),
    ({"type": "bound", "dimension": "added", "lower": "0", "ordering": "numeric"}, [1, 4]),
    ({"type": "bound", "dimension": "added", "lower": "0", "lowerStrict": True, "ordering": "numeric"}, [1]),
    ({"type": "bound", "dimension": "code", "lower": "a3", "upper": "a10", "alphaNumeric": True}, [2]),
    ({"type": "bound", "dimension": "code", "lower": "9", "ordering": "numeric"}, [4]),
    ({"type": "bound", "dimension": "code", "lower": "zz", "ordering": "strlen"}, [2]),
    ({"type": "range", "column": "price", "matchValueType": "DOUBLE", "lower": -0.5, "lowerOpen": True, "upper": 2},
     [1]),
    ({"type": "range", "column": "code", "matchValueType": "STRING", "lower": "a2"}, [1, 3]),
    ({"type": "like", "dimension": "region", "pattern": "Z_rich"}, [1]),
    ({"type": "regex", "dimension": "code", "pattern": "^a[0-9]{2}$"}, [2]),
    ({"type": "search", "dimension": "region", "query": {"type": "insensitive_contains", "value": "BAS"}}, [2]),
    ({"type": "search", "dimension": "region", "query": {"type": "contains", "value": "BAS", "caseSensitive": True}},
     []),
    ({"type": "search", "dimension": "region", "query": {"type": "fragment", "values": ["a", "s"]}}, [2]),
    ({"type": "interval", "dimension": "__time", "intervals": ["2026-03-29/pt12h", "2026-04-02/2026-04-03"]}, [1, 4]),
    ({"type": "bound", "dimension": "__time", "upper": "1774785600000", "ordering": "numeric"}, [1, 2]),
    ({"type": "columnComparison", "dimensions": ["region", {"dimension": "missing"}]}, [3]),
    ({"type": "expression", "expression": "added + price > 5"}, [1]),
    ({"type": "and", "fields": [{"type": "true"}, {"type": "null", "column": "region"}]}, [3]),
    ({"type": "or", "fields": []}, []),
    ({"type": "selector", "dimension": "region", "value": "ZH", "extractionFn": LOOKUP}, [1]),
    ({"type": "selector", "dimension": "region", "value": "as",
      "extractionFn": {"type": "substring", "index": 1, "length": 2}}, [2]),
    ({"type": "selector", "dimension": "__time", "value": "Sunday",
      "extractionFn": {"type": "timeFormat", "format": "EEEE"}}, [1, 2]),
    ({"type": "in", "dimension": "code", "values": ["2", "10"],
      "extractionFn": {"type": "regex", "expr": "([0-9]+)"}}, [1, 2, 4]),
    ({"type": "selector", "dimension": "code", "value": "A2!", "extractionFn": {"type": "cascade", "extractionFns": [
        {"type": "upper"}, {"type": "stringFormat", "format": "%s!"}]}}, [1]),
]
# fmt: on


def test_filters(connection):
    wrong = [(given, expected, matching(connection, given)) for given, expected in FILTERS]
    assert not [each for each in wrong if each[1] != each[2]]


@pytest.mark.parametrize(
    ("given", "place", "problem"),
    [
        ({"type": "javascript"}, "filter.type", "filters of type 'javascript' are not supported"),
        ({"type": "and", "fields": [{"type": "spatial"}]}, "filter.fields[0].type", "'spatial' are not supported"),
        ({"type": "selector"}, "filter", "dimension is missing"),
        ({"type": "bound", "dimension": "region"}, "filter", "lower or upper must be given"),
        ("region = 1", "filter", "is not a filter"),
    ],
)
def test_a_wrong_filter_is_explained(given, place, problem):
    with pytest.raises(SpecificationError) as caught:
        translate_filter(given, Scope(COLUMNS))
    assert caught.value.place == place
    assert problem in caught.value.problem


def test_text_of_users_stays_text(connection):
    for text in ("'", "'; DROP TABLE t; --", '"', "$1", "\\", "%s", "\0"):
        assert matching(connection, {"type": "selector", "dimension": "region", "value": text}) == []
        assert matching(connection, {"type": "selector", "dimension": text, "value": None}) == [1, 2, 3, 4]


def test_granularities(connection):
    def bucket(granularity, time):
        scope = Scope({})
        sql = parse_granularity(granularity).floor("CAST($1 AS TIMESTAMP)", scope_with(scope, time))
        return str(connection.execute(f"SELECT {sql}", scope.parameters).fetchall()[0][0])

    def scope_with(scope, time):
        scope.bind(time)
        return scope

    moment = "2026-08-13 17:48:59.123"  # a Thursday
    zone = {"type": "period", "timeZone": "Europe/Zurich"}
    # fmt: off
    for granularity, expected in [
        ("none", "2026-08-13 17:48:59.123000"), ("SECOND", "2026-08-13 17:48:59"), ("minute", "2026-08-13 17:48:00"),
        ("fifteen_minute", "2026-08-13 17:45:00"), ("six_hour", "2026-08-13 12:00:00"), ("Day", "2026-08-13 00:00:00"),
        ("week", "2026-08-10 00:00:00"), ("month", "2026-08-01 00:00:00"), ("quarter", "2026-07-01 00:00:00"),
        ("year", "2026-01-01 00:00:00"),
        ({"type": "period", "period": "P2W"}, "2026-08-13 00:00:00"),  # counted from Thursday, 1970-01-01
        ({"type": "duration", "duration": 7200000}, "2026-08-13 16:00:00"),
        ({"type": "duration", "duration": "7200000", "origin": "2026-01-01T01:00:00Z"}, "2026-08-13 17:00:00"),
        (zone | {"period": "p1d"}, "2026-08-12 22:00:00"), (zone | {"period": "P1M"}, "2026-07-31 22:00:00"),
        (zone | {"period": "PT6H"}, "2026-08-13 17:00:00"), (zone | {"period": "PT1H"}, "2026-08-13 17:00:00"),
        ({"type": "period", "period": "PT1H", "timeZone": "Asia/Kolkata"}, "2026-08-13 17:30:00"),
        ({"type": "period", "period": "P1D", "origin": "2026-01-01T06:00:00Z"}, "2026-08-13 06:00:00"),
    ]:
        assert bucket(granularity, moment) == expected, granularity
    # fmt: on
    # Across a change of the clocks a day has 23 hours.
    daily = parse_granularity(zone | {"period": "P1D"})
    begin = parse_instant("2026-03-28T23:00:00Z")
    assert format_instant(daily.next(begin), daily.zone) == "2026-03-30T00:00:00.000+02:00"
    for wrong in ("fortnight", {"type": "period"}, {"type": "duration", "duration": 0}, zone | {"timeZone": "../x"}):
        with pytest.raises(SpecificationError, match="granularity"):
            parse_granularity(wrong)


@pytest.mark.parametrize("zone", ["Europe/Zurich", "America/Sao_Paulo", "Pacific/Apia"])
def test_buckets_are_the_same_if_the_interval_is_known(zone):
    """Clocks changed at midnight in Sao Paulo. In Apia 30 December 2011 did not exist."""
    known = parse_interval("2011/2012-06-15")
    hours = "SELECT unnest(generate_series(TIMESTAMP '2010-12-01', TIMESTAMP '2012-08-01', INTERVAL '1 hour')) AS time"
    with connect() as connection:
        for period in ("P1D", "P1W", "P5D", "P2M", "P1Y"):
            granularity = parse_granularity({"type": "period", "period": period, "timeZone": zone})
            plain, quick = Scope({}), Scope({}, times=known)
            converted, listed = granularity.floor('"time"', plain), granularity.floor('"time"', quick)
            assert len(listed) > 2 * len(converted)
            statement = f"SELECT DISTINCT epoch_ms({converted}), epoch_ms({listed}) FROM ({hours}) ORDER BY 1"
            found = connection.execute(statement, plain.parameters).fetchall()
            begins = [begin for begin, _ in found]
            assert [begin for _, begin in found] == begins, period
            assert {*map(granularity.next, begins[:-1])} >= {*begins[1:]}, period
        plain, quick = Scope({}), Scope({}, times=known)
        converted, listed = (to_local('"time"', ZoneInfo(zone), scope) for scope in (plain, quick))
        assert len(listed) > 2 * len(converted)
        statement = f"SELECT count(*), count_if({converted} = {listed}) FROM ({hours})"
        count, same = connection.execute(statement, plain.parameters).fetchall()[0]
        assert count == same > 10_000


def test_intervals_and_periods():
    def interval(text):
        return str(parse_interval(text))

    assert interval("2013-10-04/pt1h") == "2013-10-04T00:00:00.000Z/2013-10-04T01:00:00.000Z"
    assert interval("2026-01-31/P1M") == "2026-01-31T00:00:00.000Z/2026-02-28T00:00:00.000Z"
    assert interval("P1W/2026") == "2025-12-25T00:00:00.000Z/2026-01-01T00:00:00.000Z"
    assert interval("2026-01-01T24:00+01:00/2026-01-02T10:00:00.5Z").startswith("2026-01-01T23:00:00.000Z/")
    assert parse_interval("-146136543-09-08T08:23:32.096Z/146140482-04-24T15:36:27.903Z") == EVER
    assert parse_intervals({"type": "intervals", "intervals": ["2026-01-02/P1D", "2026-01-01/P2D"]}) == [
        parse_interval("2026-01-01/2026-01-03")
    ]
    assert parse_period("P1Y2M3W4DT5H6M7.5S") == (14, 3, 4, 18_367_500)
    for wrong in ("2026-01-01", "2026/2025", "2026-13-01/P1D", "x/P1D", "2026/P", "2026/PT", None, 3):
        with pytest.raises(SpecificationError, match="interval"):
            parse_interval(wrong)
    assert parse_zone("UTC") is None


def test_patterns_for_times():
    assert to_strftime("yyyy-MM-dd'T'HH:mm:ss.SSS") == "%Y-%m-%dT%H:%M:%S.%g"
    assert to_strftime("EEE d MMM yy, h a 'o''clock' 100%") == "%a %-d %b %y, %-I %p o'clock 100%%"
    for wrong in ("G", "'x", "SS", None):
        with pytest.raises(SpecificationError, match="pattern"):
            to_strftime(wrong)
