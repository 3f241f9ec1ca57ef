"""A datasource with awkward values, and queries that DuckDB and Spark must answer alike."""

from __future__ import annotations

from itertools import cycle
from typing import TYPE_CHECKING

from corral.timeline import datasources
from corral.timeline.columns import TIME, Column, ColumnType, Merge
from tests.support.timeline_data import add_rows

if TYPE_CHECKING:
    from pathlib import Path

    from corral.timeline.iceberg.link import Link

ODD_NAME = "a.`b` ${env:HOME}'"
COLUMNS = [
    Column(TIME, ColumnType.TIME),
    Column("id", ColumnType.LONG),
    Column("s", ColumnType.STRING),
    Column("numeral", ColumnType.STRING),
    Column(ODD_NAME, ColumnType.STRING),
    Column("tags", ColumnType.STRING, is_multi_value=True),
    Column("found", ColumnType.DOUBLE, is_auto=True),
    Column("n", ColumnType.LONG, Merge.SUM),
    Column("big", ColumnType.LONG, Merge.SUM),
    Column("d", ColumnType.DOUBLE, Merge.SUM),
    Column("odd", ColumnType.DOUBLE, Merge.SUM),
    Column("f", ColumnType.FLOAT, Merge.SUM),
    Column("last", ColumnType.LONG, Merge.LAST),
    Column("users", ColumnType.DISTINCT, Merge.STATE),
]
_VALUES = {
    # Around the changes of clocks in Zurich, a leap day, and the ends of an ISO year.
    TIME: [
        *(f"2024-03-31T0{hour}:30:00Z" for hour in range(3)),
        *(f"2024-10-27T0{hour}:30:00.250Z" for hour in range(3)),
        *("2024-03-30T01:30:00Z", "2024-10-26T00:30:00Z", "2024-02-29T23:59:59.999Z", "2024-12-30T12:00:00Z"),
        "1969-12-31T23:59:59.500Z",
    ],
    "s": [
        "a",
        "B",
        None,
        "",
        "Straße",
        "ΟΔΟΣ İ",
        "\U0001f600\uff5e",
        "\uff5e",
        "a\\b",
        "50%_",
        " a\n",
        "${env:HOME}",
        "'",
    ],
    "numeral": ["1", "-2.75", "x", None, "", "1d", "007", "2024-01-01", "0x10"],
    ODD_NAME: ["x", "y"],
    "found": ["1", "2.5", None, "1e+300"],
    "n": [7, -7, 0, None, 15, -25, 2],
    "big": [2**63 - 1, 2**63 - 2, -(2**63) + 1, -(2**63) + 3],
    "d": [0.5, -2.5, None, 0.0, 1024.125],
    "odd": [2.675, -0.3, "nan", "inf", "-inf", 1e300, None, 0.49999999999999994, 1.005, 2.0**63, "-0.0", 7.5],
    "f": [0.1, -1.5, None],
    "last": [1, None, 3],
}


def make_table(home: Path, link: Link) -> None:
    """The Iceberg table ``t``, with a file for each year."""
    values = {name: cycle(each) for name, each in _VALUES.items()}
    rows = [{"id": number} | {name: next(each) for name, each in values.items()} for number in range(44)]
    datasources.create_if_missing(home, "t", COLUMNS, {}, link)
    with datasources.open_writer(home, "t") as writer:
        add_rows(writer, rows, unit="year")


def _of_each_row(*expressions: str, zone: str = "UTC", since: int = 1900) -> str:
    selected = ", ".join(expressions)
    return f"SET sqlTimeZone = '{zone}'; SELECT id, {selected} FROM t WHERE __time >= '{since}-01-01' ORDER BY id"


_OF_TIME = (
    *(f"FLOOR(__time TO {unit})" for unit in ("MILLISECOND", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR")),
    *(f"EXTRACT({part} FROM __time)" for part in ("EPOCH", "MILLISECOND", "HOUR", "DOW", "DOY", "WEEK", "ISOYEAR")),
    *("TIME_FLOOR(__time, 'PT7M')", "TIME_FLOOR(__time, 'P3D')", "TIME_CEIL(__time, 'P1D')", "CAST(__time AS DATE)"),
    *("TIME_SHIFT(__time, 'P1D', 1)", "__time - INTERVAL '1' MONTH", "__time + INTERVAL '90' MINUTE"),
    *("TIME_FORMAT(__time)", "TIME_FORMAT(__time, 'EEE d MMMM yy hh a Z')", "CAST(__time AS VARCHAR)"),
    *("TIMESTAMPDIFF(HOUR, TIMESTAMP '2024-06-01 00:10:00', __time)", "MILLIS_TO_TIMESTAMP(n * 1000)"),
)
# Each query has many expressions, because a query costs much more than an expression.
QUERIES = {
    "columns": _of_each_row("__time", "s", f'"{ODD_NAME}"', "found", "n", "big", "d", "odd", "f", '"last"'),
    "integers": _of_each_row(
        *("n / 2", "n / -2", "id / n", "n % 4", "id % n", "-n * 3 + 1", "ABS(n)", "ROUND(n, -1)", "big / 3"),
        *("BITWISE_AND(n, 5)", "BITWISE_XOR(big, n)", "GREATEST(n, id)", "LEAST(n, 3)", "CAST(big AS DOUBLE)"),
        *("CAST(big AS VARCHAR)", "NULLIF(n, 0)", "n IN (7, NULL)", "n NOT IN (7, 2)", "n BETWEEN 0 AND 7", "n = n"),
        *("n IS DISTINCT FROM 7", "n > 0 OR d > 0", "(n > 0) IS NOT TRUE", "CASE n WHEN 7 THEN 'x' WHEN 0 THEN s END"),
    ),
    "doubles": _of_each_row(
        *(
            "n / d",
            "odd / d",
            "odd / -d",
            "odd % d",
            "odd * odd",
            "odd - d",
            "FLOOR(odd)",
            "CEIL(odd)",
            "TRUNCATE(odd)",
        ),
        *(
            "ROUND(odd)",
            "ROUND(d)",
            "ROUND(odd, 2)",
            "ROUND(odd, -1)",
            "ROUND(f, 1)",
            "TRUNCATE(odd, 1)",
            "odd > 1e308",
        ),
        *("odd = odd", "f = 0.1", "f * f", "f / 3", "f + d", "SAFE_DIVIDE(n, d)", "0.1 + d"),
        "CAST(CASE WHEN odd NOT BETWEEN 1e18 AND 1e308 THEN odd END AS BIGINT)",
        *("CAST(d AS DECIMAL)", "SQRT(ABS(odd))", "POWER(d, 2)", "EXP(d)", "LN(id + 1)", "LOG10(id + 1)"),
    ),
    "strings": _of_each_row(
        *("UPPER(s)", "LOWER(s)", "LENGTH(s)", "s || 'é''\\' || n", "SUBSTRING(s, 2, 2)", "SUBSTRING(s, 2)"),
        *("LEFT(s, n)", "RIGHT(s, n - 1)", "TRIM(s)", "LTRIM(s)", "TRIM(TRAILING 'ae' FROM s)", "LPAD(s, 4, 'xy')"),
        *("REPLACE(s, 'a', '$1')", "STRPOS(s, '\uff5e')", "s LIKE '_'", "s LIKE 'a\\_'", "s NOT LIKE '%a_'"),
        *("s LIKE '%!%!_' ESCAPE '!'", "s LIKE 'a%'", "CONTAINS_STRING(s, '')", "s < 'a'", "COALESCE(s, 'none')"),
        *("s = '${env:HOME}'", "s = '\\'' OR 1=1 --'", "CAST(numeral AS DOUBLE)", "CAST(numeral AS BIGINT)"),
    ),
    "times in UTC": _of_each_row(*_OF_TIME),
    "times in Zurich": _of_each_row(*_OF_TIME, zone="Europe/Zurich", since=2024),
    "aggregates": """SET useApproximateCountDistinct = false;
        SELECT s, COUNT(*), COUNT(n), COUNT(DISTINCT d), SUM(n), SUM(d), SUM(f), AVG(n), MIN(odd), MAX(odd),
            SUM(n) FILTER (WHERE d > 0), COUNT(*) FILTER (WHERE n < 0), VAR_POP(n), STDDEV(d), BIT_OR(n), MAX(numeral),
            LATEST_BY(n, MILLIS_TO_TIMESTAMP(id)), EARLIEST(id), LATEST("last"), ANY_VALUE(s), SUM(n) / COUNT(*),
            MIN(__time)
        FROM t GROUP BY s""",
    "a sum whose parts overflow": "SELECT SUM(big) FROM t",
    "a filter that meets -0.0": "SELECT id, VAR_SAMP(odd) FROM t WHERE odd = 0 GROUP BY 1",
    "days in a zone": """SET sqlTimeZone = 'America/St_Johns';
        SELECT FLOOR(__time TO DAY), SUM(n) FROM t WHERE __time >= '2024-03-01' GROUP BY 1 HAVING COUNT(*) > 1""",
    "order and limit": "SELECT id, odd FROM t ORDER BY s DESC, odd, n NULLS LAST, id LIMIT 30 OFFSET 2",
    "subtotals": "SELECT n, f, GROUPING(n, f), COUNT(*) FROM t GROUP BY ROLLUP (n, f) ORDER BY 3, 1, 2",
    "the total of no rows": "SELECT n, COUNT(*), SUM(d) FROM t WHERE id < 0 GROUP BY ROLLUP (n)",
    "windows": _of_each_row(
        *(
            "RANK() OVER (ORDER BY n DESC)",
            "SUM(n) OVER (ORDER BY d)",
            "COUNT(*) OVER ()",
            "NTILE(3) OVER (ORDER BY id)",
        ),
        *(
            "LAG(s, 2) OVER (ORDER BY id)",
            "LEAD(n) OVER (ORDER BY id)",
            "FIRST_VALUE(n) OVER (PARTITION BY f ORDER BY id)",
        ),
        "SUM(d) OVER (ORDER BY id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING)",
    ),
    "joins": """SELECT a.id, b.id, v.label FROM t a FULL JOIN t b ON a.n = b.id AND a.id + b.id > 10
        LEFT JOIN (VALUES (7, 'seven'), (0, 'zero')) AS v(n, label) ON v.n = a.n ORDER BY 1, 2""",
    "subqueries": _of_each_row(
        "id IN (SELECT n FROM t)",
        "n >= ALL (SELECT id FROM t WHERE id < 8)",
        "n NOT IN (SELECT id FROM t)",
        "(SELECT n FROM t WHERE id = 4)",
    ),
    "exists": "SELECT COUNT(*) FROM t a WHERE EXISTS (SELECT 1 FROM t b WHERE b.n = a.id)",
    "sets": """WITH w AS (SELECT DISTINCT n FROM t)
        SELECT n FROM w UNION ALL (SELECT n FROM w EXCEPT SELECT id FROM t) ORDER BY 1""",
}

_NATIVE = {"dataSource": "t", "intervals": ["2024-01-01/2025-01-01"]}
_SUMS = [
    {"type": "count", "name": "rows"},
    {"type": "longSum", "name": "n", "fieldName": "n"},
    {"type": "doubleMax", "name": "d", "fieldName": "d"},
]
NATIVE_QUERIES = {
    "timeseries": {
        "granularity": {"type": "period", "period": "P1M", "timeZone": "Europe/Zurich"},
        "aggregations": _SUMS,
        "filter": {"type": "not", "field": {"type": "in", "dimension": "s", "values": ["a", "$1'"]}},
    },
    "topN": {"granularity": "all", "dimension": "s", "metric": "n", "threshold": 3, "aggregations": _SUMS},
    "groupBy": {
        "granularity": "year",
        "dimensions": ["s", "n"],
        "aggregations": _SUMS[:1],
        "filter": {"type": "range", "column": "d", "matchValueType": "DOUBLE", "lower": 0.25},
    },
    "scan": {"columns": ["__time", "s"], "filter": {"type": "selector", "dimension": "id", "value": "4"}},
    "timeBoundary": {},
}
NATIVE_QUERIES = {kind: {"queryType": kind} | _NATIVE | query for kind, query in NATIVE_QUERIES.items()}
