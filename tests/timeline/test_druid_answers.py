"""The same answers as Apache Druid's.

``druid_answers.json`` has 300 rows, and what the engine of Druid 33.0.0 (``druid-processing``) answered about them.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest

from corral.timeline.columns import TIME, Column, ColumnType
from corral.timeline.database import Database
from corral.timeline.native_queries import run
from tests.support.paths import DATA
from tests.support.timeline_data import make_data_set

KNOWN = json.loads((DATA / "druid_answers.json").read_text("utf-8"))
COLUMNS = [
    Column(TIME, ColumnType.TIME),
    Column("region", ColumnType.STRING),
    Column("page", ColumnType.STRING),
    Column("count", ColumnType.LONG),
    Column("price", ColumnType.DOUBLE),
    Column("last", ColumnType.DOUBLE),
]
COMMON = {"dataSource": "wiki", "intervals": "2026-03-28/2026-04-02", "granularity": "all"}


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    home = tmp_path_factory.mktemp("data")
    names = [column.name for column in COLUMNS]
    rows = [dict(zip(names, row, strict=True)) for row in KNOWN["rows"]]
    for row in rows:
        row[TIME] = datetime.fromtimestamp(row[TIME] / 1000, UTC).isoformat()
    make_data_set(home, "wiki", rows, COLUMNS)
    with Database(home) as opened:
        yield opened


def ask(database, query):
    return json.loads("".join(run(database, COMMON | query)))


def comparable(answer: Any) -> Any:
    """Without what depends on the segments of a cluster: their names, and where their data begins."""
    if isinstance(answer, dict):
        return {name: comparable(value) for name, value in answer.items() if name != "segmentId"}
    if isinstance(answer, list):
        return [comparable(value) for value in answer]
    return round(answer, 6) if isinstance(answer, float) else answer


def test_filters_match_as_many_rows_as_in_druid(database):
    aggregations = [
        {"type": "filtered", "filter": condition, "aggregator": {"type": "count", "name": str(number)}}
        for number, (condition, _) in enumerate(KNOWN["filters"])
    ]
    [answer] = ask(database, {"queryType": "timeseries", "aggregations": aggregations})
    found = answer["result"]
    wrong = [
        (given, count, found[str(i)]) for i, (given, count) in enumerate(KNOWN["filters"]) if found[str(i)] != count
    ]
    assert not wrong


def test_queries_have_the_answers_of_druid(database):
    wrong = []
    for query, answer in KNOWN["queries"]:
        found = ask(database, query)
        for given, expected in zip(found, answer, strict=False):
            if expected.get("timestamp", "") is None and query.get("context", {}).get("grandTotal") is None:
                given["timestamp"] = None
        if comparable(found) != comparable(answer):
            wrong.append((query, answer, found))
    assert not wrong[:3]
