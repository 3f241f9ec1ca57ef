"""How a leader synchronises a learner. Source: LearnerHandler.syncFollower."""

from __future__ import annotations

from bisect import bisect_left
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.zookeeper.quorum.proof import Ancestry

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_EPOCH_SHIFT: Final = 32
_COUNTER: Final = 0xFFFFFFFF


class Way(Enum):
    """How the learner gets the leader's history."""

    DIFF = "diff"
    """The learner lacks only the end of the history, which is sent."""
    TRUNC = "trunc"
    """The learner has transactions that the leader lacks. It cuts its log after ``zxid`` and gets the rest."""
    SNAP = "snap"
    """The whole tree is sent."""


class SyncPlan(NamedTuple):
    """The way, its zxid, and the transactions to send: (zxid, entry of the log) in order."""

    way: Way
    zxid: int
    transactions: Sequence[tuple[int, bytes]] = ()


def plan_sync(
    peer_zxid: int,
    last_zxid: int,
    recent: Sequence[tuple[int, bytes]],
    from_disk: Callable[[int], Sequence[tuple[int, bytes]] | None],
    *,
    forces_snapshots: bool = False,
) -> SyncPlan:
    """Decide for a learner whose log ends at ``peer_zxid``.

    Args:
        peer_zxid: the last zxid that the learner has sent with its ACKEPOCH. last_zxid: the last transaction that the
        leader has applied. recent: the last committed transactions that the leader has in memory, in order and without
        a hole. from_disk: returns committed transactions of the leader's log, in order and without a hole, that begin
        at or before
            a zxid. None if the log does not reach back so far or is too long.
        forces_snapshots: always send the whole tree.
    """
    if forces_snapshots:
        return SyncPlan(Way.SNAP, last_zxid)
    if peer_zxid == last_zxid:
        return SyncPlan(Way.DIFF, peer_zxid)
    oldest, newest = (recent[0][0], recent[-1][0]) if recent else (last_zxid, last_zxid)
    is_fresh = peer_zxid & _COUNTER == 0
    if peer_zxid > newest and not is_fresh:
        return SyncPlan(Way.TRUNC, newest)
    if oldest <= peer_zxid <= newest:
        return _replay(peer_zxid, newest, recent) or SyncPlan(Way.SNAP, last_zxid)
    if peer_zxid < oldest:
        logged = from_disk(peer_zxid)
        if logged:
            joined = _join(logged, recent)
            if joined is not None:
                return _replay(peer_zxid, newest, joined) or SyncPlan(Way.SNAP, last_zxid)
    return SyncPlan(Way.SNAP, last_zxid)


def demand_proof(plan: SyncPlan, ancestry: Ancestry, peer_zxid: int, last_zxid: int) -> tuple[SyncPlan, int | None]:
    """Send the whole tree instead, unless the learner has proved its history.

    Returns the plan, and up to which zxid the learner's history may be the leader's; None if it is another one.
    """
    common = plan.zxid if plan.way is Way.TRUNC else last_zxid
    # If nothing is to be changed, the comparison of the trees that follows is the proof.
    is_idle = plan.way is Way.DIFF and not plan.transactions
    if ancestry is Ancestry.SAME or (ancestry is Ancestry.UNKNOWN and is_idle):
        return plan, common
    # Every standalone server writes in epoch 0, so no lineage vouches for that.
    is_other = ancestry is Ancestry.OTHER or (peer_zxid >> _EPOCH_SHIFT == 0)
    return SyncPlan(Way.SNAP, last_zxid), None if is_other else common


def _join(logged: Sequence[tuple[int, bytes]], recent: Sequence[tuple[int, bytes]]) -> list[tuple[int, bytes]] | None:
    """The transactions of the log, followed by those in memory; None if some are missing in between."""
    if not recent:
        return list(logged)
    first = recent[0][0]
    if logged[-1][0] < first and not _follows(logged[-1][0], first):
        return None
    older = [each for each in logged if each[0] < first]
    if older and not _follows(older[-1][0], first):
        return None
    return [*older, *recent]


def _follows(before: int, after: int) -> bool:
    """Whether no transaction can be missing between two zxids: the second is the next one, or begins a later epoch."""
    return after == before + 1 or (after >> _EPOCH_SHIFT > before >> _EPOCH_SHIFT and after & _COUNTER <= 1)


def _replay(peer_zxid: int, newest: int, history: Sequence[tuple[int, bytes]]) -> SyncPlan | None:
    """Send what follows in ``history``; None if the learner's history differs from it in an older epoch."""
    at = bisect_left(history, peer_zxid, key=lambda each: each[0])
    if at == len(history):
        return None
    if history[at][0] == peer_zxid:
        return SyncPlan(Way.DIFF, newest, history[at + 1 :])
    if peer_zxid & _COUNTER == 0:
        # The learner knows this epoch but has no transaction of it.
        return SyncPlan(Way.DIFF, newest, history[at:])
    if at == 0 or history[at][0] >> _EPOCH_SHIFT != peer_zxid >> _EPOCH_SHIFT:
        return None
    return SyncPlan(Way.TRUNC, history[at - 1][0], history[at:])
