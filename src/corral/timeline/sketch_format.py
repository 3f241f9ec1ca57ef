"""Tells whether this DuckDB computes sketches like the one that stored them.

DuckDB does not promise that its hash function or its aggregate states stay the same. Distinct counts from two hash
functions merge without an error, and count each value twice.
"""

from __future__ import annotations

import hashlib
from functools import cache
from typing import TYPE_CHECKING, Final

import duckdb

from corral.timeline.columns import SQL_TYPES, ColumnType, Merge
from corral.timeline.engine import connect

if TYPE_CHECKING:
    from corral.timeline.manifest import Manifest

_PROBE: Final = (
    f"SELECT CAST(approx_count_distinct(repeat('é', n % 20) || n) EXPORT_STATE AS {SQL_TYPES[ColumnType.DISTINCT]}), "
    f"CAST(approx_quantile(n::DOUBLE, 0.5) FILTER (n < 3) EXPORT_STATE AS {SQL_TYPES[ColumnType.QUANTILES]}) "
    "FROM range(300) AS numbers(n)"
)


@cache
def current_format() -> str:
    """A fingerprint of the states that this DuckDB makes of fixed values."""
    with connect(threads=1) as connection:
        try:
            states = connection.execute(_PROBE).fetchall()
        except duckdb.Error:
            return "unsupported"
    return hashlib.sha256(repr(states).encode()).hexdigest()[:16]


def find_conflict(manifest: Manifest) -> str | None:
    """Why the stored sketches of a datasource cannot be used; None if they can."""
    has_sketches = manifest.segments and any(column.merge is Merge.STATE for column in manifest.columns)
    if not has_sketches or manifest.sketch_format == current_format():
        return None
    return (
        f"the sketches of {manifest.name} were stored by a DuckDB that computes them differently from DuckDB "
        f"{duckdb.__version__}: install the earlier version, or fill a new datasource"
    )
