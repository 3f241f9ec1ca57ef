"""The context of a statement: settings that change what it means."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.periods import parse_instant, parse_zone
from corral.timeline.sql.errors import PlanError

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo


@dataclass(frozen=True, slots=True)
class Settings:
    """What the context of a query can set. Other keys have no meaning here, and are ignored."""

    now_ms: int
    zone: ZoneInfo | None = None
    """For times without an offset, and for the beginnings of days; None for UTC."""
    has_approximate_distinct: bool = True
    stringify_arrays: bool = True
    skips_empty_buckets: bool = False
    outer_limit: int | None = None
    time_limit_s: float | None = None
    query_id: str | None = None

    @classmethod
    def read(cls, context: Mapping[str, Any], now_ms: int) -> Self:
        """Raises PlanError."""
        try:
            zone = parse_zone(context.get("sqlTimeZone"), "sqlTimeZone")
            if context.get("sqlCurrentTimestamp") is not None:
                now_ms = parse_instant(context["sqlCurrentTimestamp"], "sqlCurrentTimestamp")
        except SpecificationError as error:
            raise PlanError(str(error)) from None
        if str(context.get("maxNumericInFilters")) == "0":
            raise PlanError("maxNumericInFilters must be greater than 0")
        limit = _whole(context, "sqlOuterLimit")
        timeout_ms = _whole(context, "timeout")
        given_id = context.get("sqlQueryId") or context.get("queryId")
        return cls(
            now_ms=now_ms,
            zone=zone,
            has_approximate_distinct=_flag(context, "useApproximateCountDistinct"),
            stringify_arrays=_flag(context, "sqlStringifyArrays"),
            skips_empty_buckets=str(context.get("skipEmptyBuckets")).lower() == "true",
            outer_limit=limit,
            # 0 means no limit of its own.
            time_limit_s=timeout_ms / 1000 if timeout_ms else None,
            query_id=str(given_id) if given_id else None,
        )


def _flag(context: Mapping[str, Any], name: str) -> bool:
    return str(context.get(name, True)).lower() != "false"


def _whole(context: Mapping[str, Any], name: str) -> int | None:
    value = context.get(name)
    if value is None:
        return None
    try:
        number = int(value)
    except (TypeError, ValueError):
        number = -1
    if number < 0:
        raise PlanError(f"{name} must be a whole number, not {value!r}")
    return number
