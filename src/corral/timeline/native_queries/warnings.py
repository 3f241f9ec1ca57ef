"""Why the result of a native query may differ from Druid's, or from the source of a datasource."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from corral.timeline.columns import Merge
from corral.timeline.expressions.functions.times import ISO_YEAR_WARNING
from corral.timeline.expressions.periods import parse_intervals
from corral.timeline.native_queries.source import read_source
from corral.timeline.sketch_steps import find_partial_step

if TYPE_CHECKING:
    from corral.timeline.database import Database
    from corral.timeline.manifest import Manifest


def find_warnings(database: Database, query: dict[str, Any]) -> list[str]:
    """The warnings for a query that has begun to run, and so is valid."""
    if query.get("queryType") == "segmentMetadata":
        return []
    warnings = [ISO_YEAR_WARNING] if "'ISOYEAR'" in json.dumps(query).upper() else []
    while isinstance(source := query.get("dataSource"), dict) and source.get("type") == "query":
        query = source["query"]
    for manifest in map(database.manifest, read_source(database, query, []).names):
        warnings += [*filter(None, _find_partial_steps(query, manifest)), *manifest.describe_drift()]
    return list(dict.fromkeys(warnings))


def _find_partial_steps(query: dict[str, Any], manifest: Manifest) -> Iterator[str | None]:
    aggregations = json.dumps(query.get("aggregations"))
    if any(each.merge is Merge.STATE and json.dumps(each.name) in aggregations for each in manifest.columns):
        for interval in parse_intervals(query.get("intervals") or []):
            yield find_partial_step(manifest, interval)
