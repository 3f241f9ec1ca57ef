"""Why the result of a native query may differ from Druid's, or from the source of a datasource."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from corral.timeline.columns import Merge
from corral.timeline.expressions.functions.times import ISO_YEAR_WARNING
from corral.timeline.expressions.periods import parse_intervals
from corral.timeline.native_queries.source import read_source
from corral.timeline.numeric_text import describe, find_numbers, text_columns
from corral.timeline.sketch_steps import find_partial_step

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.timeline.database import Database
    from corral.timeline.manifest import Manifest

_NUMERIC_ORDER: Final = 'ask for the ordering "numeric", or give the dimension a numeric type'


def find_warnings(database: Database, query: dict[str, Any]) -> list[str]:
    """The warnings for a query that has begun to run, and so is valid."""
    if query.get("queryType") == "segmentMetadata":
        return []
    warnings = [ISO_YEAR_WARNING] if "'ISOYEAR'" in json.dumps(query).upper() else []
    ordered = set(_ordered_as_text(query))
    while isinstance(source := query.get("dataSource"), dict) and source.get("type") == "query":
        query = source["query"]
    for manifest in map(database.manifest, read_source(database, query, []).names):
        warnings += [*filter(None, _find_partial_steps(query, manifest)), *manifest.describe_drift()]
        columns = [column for name, column in text_columns(manifest).items() if name in ordered]
        warnings += [describe(column, _NUMERIC_ORDER) for column in find_numbers(database, columns)]
    return list(dict.fromkeys(warnings))


def _ordered_as_text(query: dict[str, Any]) -> Iterator[str]:
    """The columns that filters and orders of a query and its subqueries compare in the order of text."""
    for part in _objects_in(query):
        kind = part.get("type")
        is_bound = kind == "bound" and _is_lexicographic(part.get("ordering")) and not part.get("alphaNumeric")
        if (is_bound and not part.get("extractionFn")) or (kind == "range" and part.get("matchValueType") == "STRING"):
            yield str(part.get("dimension", part.get("column")))
        if "queryType" not in part:
            continue
        outputs = dict(filter(None, map(_as_text, [*(part.get("dimensions") or ()), part.get("dimension")])))
        for order in (part.get("limitSpec") or {}).get("columns") or ():
            order = order if isinstance(order, dict) else {"dimension": order}
            if _is_lexicographic(order.get("dimensionOrder")) and order.get("dimension") in outputs:
                yield outputs[order["dimension"]]
        for metric in _objects_in(part.get("metric")):
            if metric.get("type") in ("dimension", "lexicographic") and _is_lexicographic(metric.get("ordering")):
                yield from outputs.values()
        yield from (str(order.get("columnName")) for order in _objects_in(part.get("orderBy")))


def _objects_in(value: object) -> Iterator[dict[str, Any]]:
    waiting = [value]
    while waiting:
        if isinstance(each := waiting.pop(), dict):
            yield each
            waiting += each.values()
        elif isinstance(each, list):
            waiting += each


def _is_lexicographic(ordering: object) -> bool:
    return str(ordering or "lexicographic").lower() == "lexicographic"


def _as_text(dimension: object) -> tuple[str, str] | None:
    """The output name and the column of a dimension, if it gives the column's strings as they are."""
    if isinstance(dimension, str):
        return dimension, dimension
    if not isinstance(dimension, dict) or dimension.get("type", "default") != "default":
        return None
    name = str(dimension.get("dimension"))
    is_text = str(dimension.get("outputType") or "STRING").upper() == "STRING"
    return (str(dimension.get("outputName") or name), name) if is_text else None


def _find_partial_steps(query: dict[str, Any], manifest: Manifest) -> Iterator[str | None]:
    aggregations = json.dumps(query.get("aggregations"))
    if any(each.merge is Merge.STATE and json.dumps(each.name) in aggregations for each in manifest.columns):
        for interval in parse_intervals(query.get("intervals") or []):
            yield find_partial_step(manifest, interval)
