"""Runs native queries."""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from corral.timeline.errors import SpecificationError
from corral.timeline.native_queries.group_by import group_by
from corral.timeline.native_queries.groups import Run
from corral.timeline.native_queries.scan import last_event, scan, search, time_boundary
from corral.timeline.native_queries.segments import segment_metadata
from corral.timeline.native_queries.timeseries import timeseries
from corral.timeline.native_queries.top import top
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.database import Database

_QUERIES: Final[dict[str, Callable[[Database, dict[str, Any], Run], Iterator[object]]]] = {
    "timeseries": timeseries,
    "topN": top,
    "groupBy": group_by,
    "search": search,
    "timeBoundary": time_boundary,
    "dataSourceMetadata": last_event,
    "segmentMetadata": segment_metadata,
}
_PIECE: Final = 500
"""How many elements of the answer become one piece of text."""


def run(database: Database, query: object, query_id: str | None = None) -> Iterator[str]:
    """The answer to a native query as JSON, in pieces that are made while they are read.

    Raises TimelineError for a query that is wrong, before there is a first piece. It blocks: call it, and read the
    pieces, in a thread.
    """
    pieces = _pieces(database, Fields(query, "query").given, query_id)
    first = next(pieces)
    return itertools.chain([first], pieces)


def _pieces(database: Database, query: dict[str, Any], query_id: str | None) -> Iterator[str]:
    context = Fields(query.get("context") or {}, "context").given
    timeout_ms = Fields(context, "context").count("timeout", 0)

    def execute(statement: str, parameters: list[object], interval: tuple[int, int]) -> Iterator[tuple[Any, ...]]:
        limit_s = timeout_ms / 1000 if timeout_ms else None
        with database.query(
            statement, parameters, query_id=query_id, time_limit_s=limit_s, interval_ms=interval
        ) as result:
            yield from result

    kind = query.get("queryType")
    if kind == "scan":
        # The beginning of the answer says nothing: the first rows must be there before it is sent.
        pieces = scan(database, query, execute)
        yield next(pieces) + next(pieces)
        yield from pieces
        return
    answer = _QUERIES.get(str(kind))
    if answer is None:
        known = ", ".join([*_QUERIES, "scan"])
        raise SpecificationError("queryType", f"{kind!r} is not supported, only {known}")
    elements = answer(database, query, execute)
    separator = "["
    while batch := list(itertools.islice(elements, _PIECE)):
        yield separator + json.dumps(batch)[1:-1]
        separator = ", "
    yield "[]" if separator == "[" else "]"
