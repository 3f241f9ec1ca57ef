"""Random statements of Druid's SQL, compared with answers that Python computes from the same rows."""

from __future__ import annotations

from collections import defaultdict
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from corral.timeline.columns import TIME
from corral.timeline.database import Database
from corral.timeline.sql.statement import prepare, run
from tests.support.timeline_data import make_data_set

# Clocks in Zurich change in the night of the second day.
START = datetime(2026, 10, 24, tzinfo=UTC)
REGIONS = [None, "", "east", "it's", "West"]
ROWS = [
    {
        TIME: (START + timedelta(minutes=37 * place)).isoformat(),
        "region": REGIONS[place % 5],
        "count": place * place % 23 - 4,
        "price": (place % 7) / 4,
    }
    for place in range(180)
]


class Filter(NamedTuple):
    sql: str
    holds: object


def _time(row):
    return datetime.fromisoformat(row[TIME])


def _literal(value):
    return "'" + value.replace("'", "''") + "'"


@st.composite
def filters(draw):
    """A condition, and the same as a function. None means that SQL does not know."""
    kind = draw(st.sampled_from(["time", "number", "text", "list", "null", "and", "or", "not"]))
    if kind == "time":
        limit = START + timedelta(hours=draw(st.integers(0, 110)))
        sign = draw(st.sampled_from(["<", ">=", ">", "<="]))
        form = draw(st.sampled_from(["TIMESTAMP '{:%Y-%m-%d %H:%M:%S}Z'", "TIME_PARSE('{:%Y-%m-%dT%H:%M:%SZ}')"]))
        return Filter(f"__time {sign} {form.format(limit)}", lambda row: _compare(sign, _time(row), limit))
    if kind == "number":
        limit, sign = draw(st.integers(-5, 20)), draw(st.sampled_from(["<", ">="]))
        return Filter(f'"count" / 3 {sign} {limit}', lambda row: _compare(sign, int(row["count"] / 3), limit))
    if kind == "text":
        value = draw(st.sampled_from(REGIONS[1:]))
        return Filter(f"region = {_literal(value)}", lambda row: _if_known(row["region"], lambda found: found == value))
    if kind == "list":
        values = draw(st.lists(st.sampled_from(REGIONS[1:]), min_size=1, max_size=3))
        sql = f"region NOT IN ({', '.join(map(_literal, values))})"
        return Filter(sql, lambda row: _if_known(row["region"], lambda found: found not in values))
    if kind == "null":
        return Filter("region IS NULL", lambda row: row["region"] is None)
    first = draw(filters())
    if kind == "not":
        return Filter(f"NOT ({first.sql})", lambda row: _if_known(first.holds(row), lambda found: not found))
    second = draw(filters())
    combine = _all if kind == "and" else _any
    return Filter(
        f"({first.sql}) {kind.upper()} ({second.sql})", lambda row: combine(first.holds(row), second.holds(row))
    )


def _compare(sign, left, right):
    return {"<": left < right, "<=": left <= right, ">": left > right, ">=": left >= right}[sign]


def _if_known(value, function):
    return None if value is None else function(value)


def _all(*values):
    return False if False in values else None if None in values else True


def _any(*values):
    return True if True in values else None if None in values else False


def _floor(moment, period, zone):
    """The beginning of a period on the clocks of a zone."""
    if period in {"PT1H", "PT15M"}:
        length = 3600 if period == "PT1H" else 900
        return datetime.fromtimestamp(moment.timestamp() // length * length, UTC)
    day = moment.astimezone(zone).replace(hour=0, minute=0, second=0, microsecond=0, fold=0)
    if period == "P1W":
        day -= timedelta(days=day.weekday())
    if period == "P1M":
        day = day.replace(day=1)
    return day.astimezone(UTC)


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    make_data_set(home, "visits", ROWS)
    with Database(home) as opened:
        yield opened


@settings(max_examples=30, deadline=None)
@given(
    filters(),
    st.sampled_from(["PT15M", "PT1H", "P1D", "P1W", "P1M"]),
    st.sampled_from(["UTC", "Europe/Zurich", "America/New_York"]),
    st.booleans(),
    st.sampled_from(["visits", "(SELECT * FROM visits) AS x"]),
)
def test_answers_are_those_of_python(database, condition, period, zone, is_split, source):
    second = "region" if is_split else "'all'"
    sql = f"""SELECT TIME_FLOOR(__time, '{period}') AS t, {second} AS r, COUNT(*) AS n, SUM("count") AS s,
        MIN("count") AS low, MAX(price) AS high, SUM("count") / COUNT(*) AS mean,
        COUNT(*) FILTER (WHERE price > 1) AS dear
        FROM {source} WHERE {condition.sql} GROUP BY TIME_FLOOR(__time, '{period}'), {second} ORDER BY t DESC, r"""
    groups = defaultdict(list)
    for row in ROWS:
        if condition.holds(row):
            key = _floor(_time(row), period, ZoneInfo(zone)), row["region"] if is_split else "all"
            groups[key].append(row)
    expected = []
    # Null comes before all texts.
    for (time, region), rows in sorted(
        groups.items(), key=lambda item: (-item[0][0].timestamp(), item[0][1] or "", item[0][1] is not None)
    ):
        counts = [row["count"] for row in rows]
        numbers = len(rows), sum(counts), min(counts), max(row["price"] for row in rows), int(sum(counts) / len(rows))
        dear = sum(row["price"] > 1 for row in rows)
        expected.append((time.replace(tzinfo=None), region, *numbers, dear))
    with run(database, prepare(database, sql, now_ms=0, context={"sqlTimeZone": zone})) as result:
        assert list(result) == expected
