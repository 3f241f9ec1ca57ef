"""Why a server may not stop now, and the rule for voters. A stop is safe only if a check finds no obstacle."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.system.quorum_view import NO_LEADER

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from corral.system.quorum_view import QuorumView

STOP_WARNING: Final = "Warning: this stop is not safe:"


class Cause(enum.StrEnum):
    """The kinds of obstacles."""

    DEGRADED = "degraded"
    """Other servers must come back or catch up first."""
    UNKNOWN = "unknown"
    """The check has got no response."""
    UNSUPPORTED = "unsupported"
    """A server does not report what the check needs: it is Apache's or an earlier release, or it refuses the check."""
    NO_SPARE = "no-spare"
    """There are too few voters or replicas, even while all are in sync."""
    ALONE = "alone"
    """There is no other server."""

    @property
    def may_pass(self) -> bool:
        """Whether waiting can help."""
        return self in (Cause.DEGRADED, Cause.UNKNOWN)


class Obstacle(NamedTuple):
    """One reason against a stop."""

    cause: Cause
    text: str

    def __str__(self) -> str:
        return self.text


STANDALONE: Final = Obstacle(Cause.ALONE, "it is a standalone server")


def verdict_to_json(obstacles: Sequence[Obstacle]) -> dict[str, Any]:
    """The object that ``corral safe-to-stop --json`` prints."""
    return {"safe": not obstacles, "obstacles": [each._asdict() for each in obstacles]}


def verdict_from_json(printed: Mapping[str, Any]) -> list[Obstacle]:
    """Read what :func:`verdict_to_json` made. Raises KeyError, TypeError, ValueError."""
    return [Obstacle(Cause(each["cause"]), each["text"]) for each in printed["obstacles"]]


def quorum_obstacles(
    me: int, view: QuorumView | None, is_quorum: Callable[[Collection[int]], bool] | None = None
) -> list[Obstacle]:
    """Whether the voters in sync are a quorum without ``me``, which need not vote. By default a majority is one."""
    if view is None:
        return [Obstacle(Cause.DEGRADED, NO_LEADER)]
    is_quorum = is_quorum or view.is_majority
    if is_quorum(view.in_sync - {me}):
        return []
    others = [voter for voter in view.voters if voter.id != me]
    if not others:
        return [Obstacle(Cause.ALONE, "it is the only voter")]
    if absent := ", ".join(str(voter) for voter in others if not voter.is_in_sync):
        return [Obstacle(Cause.DEGRADED, f"the quorum would be lost: {absent}")]
    return [Obstacle(Cause.NO_SPARE, f"the quorum would be lost: its {len(view.voters)} voters cannot spare this one")]
