"""Druid's native queries: answers compared with ones computed in Python, and all that pydruid can ask."""

from __future__ import annotations

import json
import random
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from pydruid.client import BaseDruidClient
from pydruid.utils import aggregators, dimensions, having, postaggregator
from pydruid.utils.filters import Bound, Dimension, Filter, Interval

from corral.timeline.columns import TIME, Column, ColumnType, Merge
from corral.timeline.database import Database, UnknownTableError
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.periods import parse_instant
from corral.timeline.native_queries import run
from tests.support.timeline_data import make_data_set

DAYS = "2026-03-28/2026-04-02"
ZURICH = ZoneInfo("Europe/Zurich")


def make_rows():
    chance = random.Random(15)
    begin = datetime(2026, 3, 28, tzinfo=UTC)
    return [
        {
            TIME: (
                begin + timedelta(minutes=chance.choice([chance.randrange(600), chance.randrange(7200)]))
            ).isoformat(),
            "region": chance.choice(["north", "south", "süd", "", None]),
            "page": f"p{chance.randrange(12)}",
            "count": chance.choice([None, *range(-3, 9)]),
            "price": chance.randrange(100) / 4,
            "last": float(number),
            "users": [f"u{number % 40}"],
            "took": [float(number), number + 0.5],
        }
        for number in range(300)
    ]


ROWS = make_rows()
COLUMNS = [
    Column(TIME, ColumnType.TIME),
    Column("region", ColumnType.STRING),
    Column("page", ColumnType.STRING),
    Column("count", ColumnType.LONG, Merge.SUM),
    Column("price", ColumnType.DOUBLE, Merge.SUM),
    Column("last", ColumnType.DOUBLE, Merge.LAST),
    Column("users", ColumnType.DISTINCT, Merge.STATE),
    Column("took", ColumnType.QUANTILES, Merge.STATE),
]


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    home = tmp_path_factory.mktemp("data")
    make_data_set(home, "wiki", ROWS, COLUMNS)
    make_data_set(home, "nothing", [], COLUMNS)
    make_data_set(
        home, "wrong clock", [{TIME: "1970-01-01T00:00Z", "count": 1}, {TIME: "2026-01-01T00:00Z", "count": 2}]
    )
    with Database(home) as opened:
        yield opened


def ask(database, **query):
    return json.loads("".join(run(database, {"dataSource": "wiki", "intervals": DAYS, **query})))


# Answers in plain Python.


def moment(row):
    return datetime.fromisoformat(row[TIME])


def matches(condition, row):
    """True, False or None, as in SQL."""
    kind = condition["type"]
    if kind == "not":
        inner = matches(condition["field"], row)
        return None if inner is None else not inner
    if kind in ("and", "or"):
        results = [matches(each, row) for each in condition["fields"]]
        decisive = kind == "or"
        return decisive if decisive in results else None if None in results else not decisive
    value = row[condition["dimension"]]
    if kind == "selector" and condition["value"] is None:
        return value is None
    if kind == "in" and None in condition["values"] and value is None:
        return True
    if value is None:
        return None
    if kind == "selector":
        return str(value) == condition["value"]
    if kind == "in":
        return value in condition["values"]
    return condition["lower"] <= value < condition["upper"]


def bucket(granularity, row):
    time = moment(row)
    if granularity == "hour":
        return time.replace(minute=0, second=0)
    if granularity == "day":
        return time.replace(hour=0, minute=0, second=0)
    if isinstance(granularity, dict):
        return time.astimezone(ZURICH).replace(hour=0, minute=0, second=0)
    return datetime(2026, 3, 28, tzinfo=UTC)


def label(time):
    text = time.isoformat(timespec="milliseconds")
    return text.removesuffix("+00:00") + "Z" if text.endswith("+00:00") else text


AGGREGATIONS = [
    {"type": "count", "name": "rows"},
    {"type": "longSum", "name": "sum", "fieldName": "count"},
    {"type": "longMin", "name": "min", "fieldName": "count"},
    {"type": "doubleMax", "name": "max", "fieldName": "price"},
    {
        "type": "filtered",
        "filter": {"type": "selector", "dimension": "page", "value": "p1"},
        "aggregator": {"type": "doubleSum", "name": "some", "fieldName": "price"},
    },
]


def aggregate(rows):
    counts = [row["count"] for row in rows if row["count"] is not None]
    some = [row["price"] for row in rows if row["page"] == "p1"]
    return {
        "rows": len(rows),
        "sum": sum(counts) if counts else None,
        "min": min(counts, default=None),
        "max": max((row["price"] for row in rows), default=None),
        "some": sum(some) if some else None,
    }


def grouped(rows, key):
    groups = defaultdict(list)
    for row in rows:
        groups[key(row)].append(row)
    return groups


def nulls_first(value):
    return (value is not None, value or "")


REGION = st.sampled_from(["north", "south", "süd", "", None])
LEAVES = st.one_of(
    st.builds(lambda value: {"type": "selector", "dimension": "region", "value": value}, REGION),
    st.builds(lambda values: {"type": "in", "dimension": "region", "values": values}, st.lists(REGION, min_size=1)),
    st.builds(lambda number: {"type": "selector", "dimension": "count", "value": str(number)}, st.integers(-3, 9)),
    st.just({"type": "bound", "dimension": "page", "lower": "p10", "upper": "p5", "upperStrict": True}),
)
FILTERS = st.recursive(
    LEAVES,
    lambda inner: st.one_of(
        st.builds(lambda field: {"type": "not", "field": field}, inner),
        st.builds(lambda fields: {"type": "and", "fields": fields}, st.lists(inner, min_size=1, max_size=3)),
        st.builds(lambda fields: {"type": "or", "fields": fields}, st.lists(inner, min_size=1, max_size=3)),
    ),
    max_leaves=6,
)
GRANULARITIES = st.sampled_from(
    ["all", "hour", "day", {"type": "period", "period": "P1D", "timeZone": "Europe/Zurich"}]
)


@settings(max_examples=8, deadline=None)
@given(condition=st.none() | FILTERS, granularity=GRANULARITIES, is_descending=st.booleans())
@example(condition=None, granularity="hour", is_descending=False)
@example(condition=None, granularity="hour", is_descending=True)
def test_answers_are_those_of_plain_python(database, condition, granularity, is_descending):
    common = {"filter": condition, "granularity": granularity, "aggregations": AGGREGATIONS}
    rows = [row for row in ROWS if condition is None or matches(condition, row)]
    groups = grouped(rows, lambda row: bucket(granularity, row))

    # Each bucket between the first and the last row is there, whatever the filter leaves.
    times = sorted({bucket(granularity, row) for row in ROWS})
    if granularity == "hour":
        times = [times[0] + timedelta(hours=i) for i in range(round((times[-1] - times[0]) / timedelta(hours=1)) + 1)]
    expected = [{"timestamp": label(time), "result": aggregate(groups.get(time, []))} for time in times]
    if is_descending:
        expected.reverse()
    assert ask(database, queryType="timeseries", descending=is_descending, **common) == expected

    expected = []
    for (time, region), members in sorted(
        grouped(rows, lambda row: (bucket(granularity, row), row["region"])).items(),
        key=lambda item: (item[0][0], nulls_first(item[0][1])),
    ):
        expected.append({"version": "v1", "timestamp": label(time), "event": {"region": region, **aggregate(members)}})
    assert ask(database, queryType="groupBy", dimensions=["region"], **common) == expected

    expected = []
    for time in times:
        results = [
            {"page": page, **aggregate(rows)}
            for page, rows in grouped(groups.get(time, []), lambda row: row["page"]).items()
        ]
        results.sort(key=lambda result: (-result["max"], result["page"]))
        expected.append({"timestamp": label(time.astimezone(UTC)), "result": results[:3]})
    assert ask(database, queryType="topN", dimension="page", metric="max", threshold=3, **common) == expected

    found = ask(database, queryType="scan", columns=[TIME, "last"], filter=condition, order="ascending")
    events = [(event[TIME], event["last"]) for each in found for event in each["events"]]
    assert sorted(events) == sorted((round(moment(row).timestamp() * 1000), row["last"]) for row in rows)
    assert [time for time, _ in events] == sorted(time for time, _ in events)


# The real client.


class Client(BaseDruidClient):
    """pydruid, with the function instead of a server."""

    def __init__(self, database):
        super().__init__("http://localhost", "druid/v2")
        self.database = database

    def _post(self, query):
        query.parse("".join(run(self.database, json.loads(json.dumps(query.query_dict)))))
        return query


@pytest.fixture
def client(database):
    return Client(database)


def test_all_aggregators_and_post_aggregators_of_pydruid(client):
    field, constant = postaggregator.Field, postaggregator.Const
    north = Dimension("region") == "north"
    query = client.timeseries(
        datasource="wiki",
        granularity="all",
        intervals=DAYS,
        aggregations={
            "rows": aggregators.count("count"),
            "sum": aggregators.longsum("count"),
            "smallest": aggregators.longmin("count"),
            "largest": aggregators.longmax("count"),
            "price": aggregators.doublesum("price"),
            "cheapest": aggregators.doublemin("price"),
            "dearest": aggregators.doublemax("price"),
            "oldest": aggregators.min("price"),
            "older": aggregators.max("price"),
            "first": aggregators.stringfirst("page"),
            "final": aggregators.stringlast("page"),
            "users": aggregators.hyperunique("users"),
            "pages": aggregators.cardinality("page"),
            "pairs": aggregators.cardinality(["region", "page"], by_row=True),
            "everybody": aggregators.thetasketch("users"),
            "northerners": aggregators.filtered(north, aggregators.thetasketch("users")),
            "took": aggregators.quantilesDoublesSketch("took"),
            "in_north": aggregators.filtered(north, aggregators.count("count")),
        },
        post_aggregations={
            "average": field("sum") / field("rows"),
            "more": (field("sum") + constant(1)) * constant(2) - field("rows"),
            "nothing": field("sum") / constant(0),
            "median": postaggregator.QuantilesDoublesSketchToQuantile("median", "took", 0.5),
            "quartiles": postaggregator.Quantiles("took", [0.25, 0.75]),
            "distinct": postaggregator.HyperUniqueCardinality("users"),
            "greater": postaggregator.DoubleGreatest([field("cheapest"), field("dearest")]),
            "less": postaggregator.LongLeast([field("smallest"), field("largest")]),
            "southerners": postaggregator.ThetaSketchEstimate(
                postaggregator.ThetaSketch("everybody") != postaggregator.ThetaSketch("northerners")
            ),
        },
    )
    [answer] = query.result
    found = answer["result"]
    assert answer["timestamp"] == "2026-03-28T00:00:00.000Z"
    counts = [row["count"] for row in ROWS if row["count"] is not None]
    prices = [row["price"] for row in ROWS]
    by_time = sorted(ROWS, key=moment)
    north_rows = [row for row in ROWS if row["region"] == "north"]
    expected = {
        "rows": 300,
        "sum": sum(counts),
        "smallest": -3,
        "largest": 8,
        "price": sum(prices),
        "cheapest": min(prices),
        "oldest": min(prices),
        "older": max(prices),
        "in_north": len(north_rows),
        "took": 600,
        "average": sum(counts) / 300,
        "more": (sum(counts) + 1) * 2 - 300,
        "nothing": 0,
        "greater": max(prices),
        "less": -3,
    }
    assert {name: found[name] for name in expected} == expected
    assert found["first"] in {row["page"] for row in by_time if moment(row) == moment(by_time[0])}
    assert found["final"] in {row["page"] for row in by_time if moment(row) == moment(by_time[-1])}
    # Estimates: the states of DuckDB have an error of about 3 %.
    northerners = {row["users"][0] for row in north_rows}
    for name, size in (
        ("users", 40),
        ("pages", 12),
        ("everybody", 40),
        ("distinct", 40),
        ("northerners", len(northerners)),
    ):
        assert found[name] == pytest.approx(size, rel=0.15), name
    assert found["southerners"] == pytest.approx(found["everybody"] - found["northerners"])
    assert found["median"] == pytest.approx(150, abs=5)
    assert found["quartiles"] == pytest.approx([75, 225], abs=5)


def test_all_filters_of_pydruid(client):
    def count(condition):
        aggregations = {"rows": aggregators.count("count")}
        query = client.timeseries(
            datasource="wiki", granularity="all", intervals=[DAYS], filter=condition, aggregations=aggregations
        )
        return query.result[0]["result"]["rows"]

    def counted(function):
        return sum(1 for row in ROWS if function(row))

    region, page = Dimension("region"), Dimension("page")
    assert count((region == "north") | (page == "p1")) == counted(lambda r: r["region"] == "north" or r["page"] == "p1")
    assert count((region == "north") & ~(page == "p1")) == counted(
        lambda r: r["region"] == "north" and r["page"] != "p1"
    )
    assert count(Filter(type="in", dimension="page", values=["p1", "p2"])) == counted(
        lambda r: r["page"] in ("p1", "p2")
    )
    assert count(Filter(type="regex", dimension="page", pattern="p1.")) == counted(lambda r: len(r["page"]) == 3)
    assert count(Filter(type="like", dimension="page", pattern="p1_")) == counted(lambda r: len(r["page"]) == 3)
    assert count(Filter(type="search", dimension="region", value="RTH")) == counted(lambda r: r["region"] == "north")
    assert count(Bound("price", lower="3", upper="9", ordering="numeric")) == counted(lambda r: 3 <= r["price"] <= 9)
    assert count(Filter(type="columnComparison", dimensions=["page", "page"])) == 300
    day = datetime(2026, 3, 28, tzinfo=UTC).date()
    assert count(Interval(TIME, ["2026-03-28/p1d"])) == counted(lambda r: moment(r).date() == day)
    lookup = dimensions.MapLookupExtraction({"north": "up"}, retain_missing_values=True)
    assert count(Filter(dimension="region", value="up", extraction_function=lookup)) == count(region == "north")
    with pytest.raises(SpecificationError, match="javascript"):
        count(Filter(type="javascript", dimension="page", function="function(x) { return true }"))


def test_group_by_with_all_that_pydruid_offers(client):
    size = having.Aggregation("rows")
    query = client.groupby(
        datasource="wiki",
        granularity="all",
        intervals=DAYS,
        dimensions=[
            "region",
            dimensions.DimensionSpec("page", "digit", extraction_function=dimensions.RegexExtraction("p(.)")),
        ],
        aggregations={"rows": aggregators.count("count")},
        having=((size > 3) & (size < 1000)) & ~(having.Dimension("region") == "south"),
        limit_spec={
            "type": "default",
            "limit": 4,
            "columns": [{"dimension": "rows", "direction": "descending"}, "digit"],
        },
    )
    groups = grouped([row for row in ROWS if row["region"] != "south"], lambda row: (row["region"], row["page"][1]))
    expected = [(len(rows), digit, region) for (region, digit), rows in groups.items() if len(rows) > 3]
    expected.sort(key=lambda each: (-each[0], each[1], nulls_first(each[2])))
    found = [(each["event"]["rows"], each["event"]["digit"], each["event"]["region"]) for each in query.result]
    assert found == expected[:4]

    inner = client.query_builder.subquery(
        {
            "datasource": "wiki",
            "granularity": "day",
            "intervals": DAYS,
            "dimensions": ["page"],
            "aggregations": {"rows": aggregators.count("count")},
        }
    )
    query = client.groupby(
        datasource=inner,
        granularity="day",
        intervals=DAYS,
        dimensions=[],
        aggregations={"pages": aggregators.count("rows"), "rows": aggregators.longsum("rows")},
    )
    days = grouped(ROWS, lambda row: bucket("day", row))
    assert [(each["event"]["pages"], each["event"]["rows"]) for each in query.result] == [
        (len({row["page"] for row in days[day]}), len(days[day])) for day in sorted(days)
    ]


def test_other_queries_of_pydruid(client):
    times = sorted(label(moment(row)) for row in ROWS)
    assert client.time_boundary(datasource="wiki").result == [
        {"timestamp": times[0], "result": {"minTime": times[0], "maxTime": times[-1]}}
    ]
    asked = {"datasource": "wiki", "granularity": "all", "intervals": DAYS, "searchDimensions": ["page", "region"]}
    found = client._post(
        client.query_builder.search({**asked, "query": {"type": "insensitive_contains", "value": "P1"}})
    )
    pages = ("p1", "p10", "p11")
    assert found.result[0]["result"] == [
        {"dimension": "page", "value": page, "count": sum(row["page"] == page for row in ROWS)} for page in pages
    ]
    [described] = client.segment_metadata(
        datasource="wiki", intervals=DAYS, merge=True, analysisTypes=["cardinality", "minmax", "aggregators"]
    ).result
    assert described["numRows"] == 300
    assert described["columns"]["page"]["cardinality"] == pytest.approx(12, abs=1)
    assert described["columns"]["region"]["hasNulls"]
    assert described["columns"]["region"]["maxValue"] == "süd"
    assert described["aggregators"]["count"] == {"type": "longSum", "name": "count", "fieldName": "count"}
    asked = {"datasource": "wiki", "granularity": "all", "intervals": DAYS, "limit": 2, "columns": ["page", "users"]}
    [scanned] = client._post(client.query_builder.scan(asked)).result
    assert [set(event) for event in scanned["events"]] == [{"page", "users"}] * 2
    with pytest.raises(SpecificationError, match="'select' is not supported"):
        client.select(datasource="wiki", granularity="all", intervals=DAYS)


# What pydruid cannot ask.


def test_time_series_options(database):
    rows = {"type": "count", "name": "rows"}
    some = {"type": "bound", "dimension": "last", "lower": "298", "ordering": "numeric"}
    found = ask(database, queryType="timeseries", granularity="hour", aggregations=[rows], filter=some,
                context={"skipEmptyBuckets": True, "grandTotal": True})  # fmt: skip
    assert [each["result"]["rows"] for each in found][-1] == 2
    assert found[-1]["timestamp"] is None
    assert all(each["result"]["rows"] for each in found)
    assert len(ask(database, queryType="timeseries", granularity="hour", aggregations=[rows], limit=3)) == 3
    latest = {"type": "doubleLast", "name": "last", "fieldName": "last"}
    empty = {"dataSource": "nothing", "aggregations": [rows, latest]}
    [answer] = ask(database, queryType="timeseries", granularity="all", **empty)
    assert answer["result"] == {"rows": 0, "last": None}
    assert ask(database, queryType="timeseries", granularity="all", context={"skipEmptyBuckets": True}, **empty) == []
    gap = {"dataSource": "wrong clock", "queryType": "timeseries", "granularity": "minute", "intervals": "1970/2027"}
    with pytest.raises(SpecificationError, match="too many buckets between 1970-01-01T00:01"):
        ask(database, **gap)
    assert len(ask(database, **gap, context={"skipEmptyBuckets": True})) == 2
    for kind in ("timeseries", "groupBy", "scan", "timeBoundary", "segmentMetadata"):
        assert ask(database, queryType=kind, granularity="day", dimensions=[], **empty) == []


def test_subtotals_and_virtual_columns(database):
    found = ask(
        database,
        queryType="groupBy",
        granularity="all",
        virtualColumns=[{"type": "expression", "name": "long", "expression": "strlen(page) > 2"}],
        dimensions=[{"dimension": "long", "outputType": "LONG"}, "region"],
        aggregations=[
            {"type": "count", "name": "rows"},
            {"type": "grouping", "name": "without", "groupings": ["long", "region"]},
        ],
        postAggregations=[{"type": "expression", "name": "text", "expression": "concat(rows, ' rows')"}],
        subtotalsSpec=[["long"], []],
    )
    long = sum(len(row["page"]) > 2 for row in ROWS)
    assert [tuple(each["event"].values()) for each in found] == [
        (0, None, 300 - long, 1, f"{300 - long} rows"),
        (1, None, long, 1, f"{long} rows"),
        (None, None, 300, 3, "300 rows"),
    ]


def test_groups_as_lists(database):
    common = {"dimensions": ["region"], "aggregations": AGGREGATIONS, "granularity": "day"}
    objects = ask(database, queryType="groupBy", **common)
    lists = ask(database, queryType="groupBy", context={"resultAsArray": True}, **common)
    assert lists == [[parse_instant(each["timestamp"]), *each["event"].values()] for each in objects]


def test_wrong_queries_are_explained_before_anything_is_sent(database):
    for query, error, message in [
        ({"queryType": "movingAverage"}, SpecificationError, "queryType: 'movingAverage' is not supported"),
        ({"queryType": "scan", "dataSource": "x"}, UnknownTableError, "there is no datasource named x"),
        ({"queryType": "scan", "dataSource": {"type": "join"}}, SpecificationError, "dataSource.type: data sources"),
        ({"queryType": "scan", "filter": {"type": "x"}}, SpecificationError, "filter.type: filters of type 'x'"),
        ({"queryType": "timeseries", "aggregations": [{"type": "javascript", "name": "a"}]}, SpecificationError,
         "aggregations[0].type: aggregators of type 'javascript' are not supported"),
        ({"queryType": "timeseries", "postAggregations": [{"type": "fieldAccess", "name": "a", "fieldName": "b"}]},
         SpecificationError, "'b' is not an aggregator of the query"),
        ({"queryType": "topN", "dimension": "page", "metric": "a"}, SpecificationError, "threshold: this is missing"),
        ({"queryType": "groupBy", "intervals": "yesterday"}, SpecificationError, "'yesterday' is not an interval"),
        ([], SpecificationError, "must be an object"),
    ]:  # fmt: skip
        with pytest.raises(error) as caught:
            run(database, {"dataSource": "wiki", **query} if isinstance(query, dict) else query)
        assert message in str(caught.value)
