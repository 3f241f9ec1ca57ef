"""Refuses queries that divide time more finely than the sketches of a datasource do.

With ``sketch_step`` one row has the sketch for a whole step, and the other rows of the step have none.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.granularity import Granularity
from corral.timeline.expressions.periods import parse_zone
from corral.timeline.expressions.scope import Literals
from corral.timeline.specification.short import read_stored_length

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from corral.timeline.manifest import Manifest

_SAMPLES: Final = "SELECT TIMESTAMP '2024-01-01' + to_seconds(n * 32413) AS sample FROM range(1000) AS numbers(n)"
"""Times all over a year and over the hours of a day."""


def find_partial_step(manifest: Manifest, interval_ms: tuple[int | None, int | None]) -> str | None:
    """A warning if an end of the interval lies within a step of the sketches."""
    given = manifest.specification
    if given.get("sketch_step") is None or not given.get("rollup", True):
        return None
    step = Granularity(read_stored_length(given["sketch_step"]), parse_zone(given.get("step_zone")))
    times = manifest.times()
    if times is None or all(
        end is None or not times[0] < end < times[1] or step.start(end) == end for end in interval_ms
    ):
        return None
    return (
        f"{manifest.name} has distinct counts and quantiles for steps of {given['sketch_step']}: "
        "at the ends of the interval, a step counts wholly or not at all"
    )


def find_refusal(
    manifest: Manifest,
    time: str,
    keys: Iterable[str],
    interval_ms: tuple[int | None, int | None],
    evaluate: Callable[[str], object],
) -> str | None:
    """Why a query cannot use the sketches of a datasource, if that is so.

    Args:
        manifest: Of the datasource.
        time: The SQL of its time column.
        keys: The SQL of the query's group keys.
        interval_ms: The start and the end of the rows that the query reads.
        evaluate: Computes an expression of SQL without columns.
    """
    given = manifest.specification
    if given.get("sketch_step") is None or not given.get("rollup", True):
        return None
    zone = parse_zone(given.get("step_zone"))
    step, sketch_step = (read_stored_length(given.get(name) or "1m") for name in ("step", "sketch_step"))
    refusal = (
        f"{manifest.name} has distinct counts and quantiles only for steps of {given['sketch_step']} "
        f"in {zone or 'UTC'}: ask for whole steps, or leave these columns out"
    )
    start_ms, end_ms = interval_ms
    if start_ms is not None and end_ms is not None and start_ms < end_ms < sketch_step.after(start_ms, zone):
        return refusal
    fine, wide = (Granularity(period, zone).floor("sample", Literals({})) for period in (step, sketch_step))
    for key in keys:
        if time in key:
            differs = f"({key.replace(time, fine)}) IS DISTINCT FROM ({key.replace(time, wide)})"
            if evaluate(f"(SELECT max(CAST({differs} AS BIGINT)) FROM ({_SAMPLES}))"):
                return refusal
    return None
