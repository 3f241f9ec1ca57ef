"""Notices the fields of a specification that no record has had, which are mostly misspelt."""

from __future__ import annotations

import json
import re
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, Final

from corral.timeline.changes import is_change
from corral.timeline.manifest import FieldReport
from corral.timeline.rollup.fields import READABLE

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import duckdb

    from corral.timeline.rollup.fields import FieldTable

_SAMPLE: Final = 50
"""Records of a batch in which similar names are sought."""
_DEPTH_MAX: Final = 6


# Bypassed by C
def update_report(
    report: FieldReport, names: Sequence[str], table: FieldTable, connection: duckdb.DuckDBPyConnection
) -> FieldReport:
    """The report after the batch in ``messages`` and ``fields``. ``names`` are the fields that should exist."""
    unseen = [name for name in names if name not in report.seen]
    if not unseen:
        return report._replace(missing={})
    rows = connection.execute(f"SELECT value FROM messages WHERE weight <> 0 AND {READABLE} LIMIT {_SAMPLE}").fetchall()
    if not rows:
        return report
    sample = [_parse(value) for (value,) in rows]
    existing = list(dict.fromkeys(path for record in sample for path in _dotted_names(record, "", _DEPTH_MAX)))
    kinds = table.kinds([table.raw[name] for name in unseen])
    seen = report.seen | {name for name, kind in zip(unseen, kinds, strict=True) if kind}
    missing = {name: report.missing.get(name) or _nearest(name, existing) for name in unseen if name not in seen}
    return report._replace(seen=seen, missing=missing, has_changes=report.has_changes or any(map(is_change, sample)))


def describe(report: FieldReport) -> list[str]:
    """A warning for each thing that is probably a mistake."""
    warnings = []
    for name, nearest in report.missing.items():
        warning = f"no record has a value for the field {name}"
        if re.search(r"[*+(]| [-/] ", name):
            warning += "; to compute a value, name the expression in the table fields"
        elif nearest:
            warning += f"; the nearest field is {nearest}"
        warnings.append(warning)
    warnings += [f"the field {name} is left out {reason}" for name, reason in report.left_out.items()]
    if report.has_changes:
        warnings.append(
            "the topic has change records, but each is added like an event; "
            'for the figures of the table, fill a new datasource with format = "changes"'
        )
    return [*warnings, *report.drift]


def _parse(value: str) -> dict[str, Any]:
    try:
        record: dict[str, Any] = json.loads(value)
    except (ValueError, RecursionError):  # DuckDB accepts more than Python, such as trailing commas.
        return {}
    return record


def _dotted_names(value: object, prefix: str, depth: int) -> Iterator[str]:
    items = value.items() if isinstance(value, dict) else enumerate(value[:1]) if isinstance(value, list) else ()
    for key, inner in items if depth else ():
        yield f"{prefix}{key}"
        yield from _dotted_names(inner, f"{prefix}{key}.", depth - 1)


def _nearest(name: str, existing: Sequence[str]) -> str | None:
    """The same name at another depth, or else a similar one. None if the field exists and is null."""
    if name in existing:
        return None
    last = name.rpartition(".")[2].lower()
    moved = [path for path in existing if path.rpartition(".")[2].lower() == last]
    if moved:
        return min(moved, key=lambda path: (path.count("."), path))
    by_lower = {path.lower(): path for path in existing}
    return next((by_lower[near] for near in get_close_matches(name.lower(), by_lower, 1, 0.5)), None)
