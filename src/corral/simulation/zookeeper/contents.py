"""Compares what the members hold while they serve, and watches their guards and repairs.

It walks the trees, and uses neither digests nor fingerprints. So it also works after the common history has ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.simulation.zookeeper.checkers import content_of, differences
from corral.simulation.zookeeper.interventions import CORRUPTED
from corral.simulation.zookeeper.invariants import Invariant
from corral.zookeeper.storage.set_aside import KEPT, Kind, list_set_aside

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.simulation.world.loop import Timeline
    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.member import Member

_INTERVAL_S: Final = 0.2


class Contents:
    """Checks SameTree, Guard and Repair. ``may_differ`` says whether anything has made the members' trees differ."""

    def __init__(
        self, timeline: Timeline, members: Sequence[Member], may_differ: Callable[[], bool], broke: Broke
    ) -> None:
        self._timeline = timeline
        self._members = members
        self._may_differ = may_differ
        self._broke = broke
        self._compared: set[tuple[object, ...]] = set()
        for member in members:
            member.on_serving.append(self._check_repairs)
        timeline.after(_INTERVAL_S, self._check)

    def _check(self) -> None:
        self._timeline.after(_INTERVAL_S, self._check)
        first: dict[tuple[object, ...], Member] = {}
        for member in self._members:
            if member.peer is None or member.peer.server is None:
                continue
            if member.is_withdrawn:
                self._check_guard(member)
                continue
            history = member.peer.history
            # After a loss, two leaders can use the same zxids. The start of its epoch names a leader.
            moment = (history.lineage.starts[-1:], history.lineage.last_transaction(history.last_zxid))
            other = first.setdefault(moment, member)
            if other is not member and (key := (*moment, member.sid, other.sid)) not in self._compared:
                self._compared.add(key)
                # A corruption of the memory stays until the next comparison. The check at the end includes it.
                wrong = [path for path in differences(content_of(member), content_of(other)) if path != CORRUPTED]
                if wrong:
                    self._broke(Invariant.SAME_TREE, f"{member!r} and {other!r} differ at {moment[1]:#x}: {wrong[:3]}")

    def _check_guard(self, member: Member) -> None:
        if not self._may_differ():
            self._broke(Invariant.GUARD, f"{member!r} serves no clients, although nothing has changed any tree")

    def _check_repairs(self, member: Member) -> None:
        repairs = len(list_set_aside(member.snapshots, Kind.DIVERGED))
        if repairs and not self._may_differ():
            self._broke(Invariant.GUARD, f"{member!r} was repaired, although nothing has changed any tree")
        # A member that dies in a repair begins it again.
        elif repairs >= KEPT[Kind.DIVERGED] and repairs > member.life:
            self._broke(Invariant.REPAIR, f"{member!r} was repaired {repairs} times")
        if repairs:
            member.trace.counts["serves after a repair"] += 1
