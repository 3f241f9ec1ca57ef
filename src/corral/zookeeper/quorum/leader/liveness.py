"""Which members a leader can still count on. It only computes: ticks, learners and zxids are arguments.

Source: LearnerHandler.SyncLimitCheck, and the loop at the end of Leader.lead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.zookeeper.quorum.leader.learner_link import Learner


class Liveness:
    """Finds learners that are silent or whose disks are stuck. ``limit`` is in ticks, as ``syncLimit`` is."""

    def __init__(self, limit: int) -> None:
        self.tick = 0
        """The number of ticks since the term began."""
        self._limit = limit
        self._awaited: dict[Learner, tuple[int, int]] = {}
        """A proposal that each follower must acknowledge next, and the tick since which the leader waits for that."""
        self._own_disk_awaited = (0, 0)
        """The proposal that waits only for the leader's own disk, and the tick since which it does."""

    def __repr__(self) -> str:
        return f"<Liveness at tick {self.tick}>"

    def find_unfit(self, learners: Iterable[Learner], last_proposed: int) -> dict[Learner, str]:
        """The learners to disconnect, with the reason. They can come back when they are well.

        A follower that answers PINGs while its disk does not would count as alive, and the leader would keep all that
        this follower has yet to log.
        """
        synced = [learner for learner in learners if learner.is_synced]
        unfit = {}
        awaited: dict[Learner, tuple[int, int]] = {}
        for learner in synced:
            if self._is_silent(learner):
                unfit[learner] = f"is silent for {self.tick - learner.heard_at_tick} ticks"
            elif not learner.is_observer:
                zxid, since = self._awaited.get(learner, (-1, 0))
                if learner.acknowledged >= zxid:
                    zxid, since = last_proposed, self.tick
                elif self.tick - since > self._limit:
                    unfit[learner] = f"has not acknowledged {zxid:#x} for {self.tick - since} ticks"
                awaited[learner] = zxid, since
        self._awaited = awaited
        return unfit

    def _is_silent(self, learner: Learner) -> bool:
        return self.tick - learner.heard_at_tick > self._limit

    def alive(self, learners: Iterable[Learner]) -> set[int]:
        """The ids of the learners that are in step and have answered lately."""
        return {learner.sid for learner in learners if learner.is_synced and not self._is_silent(learner)}

    def is_own_disk_stuck(self, awaited: int) -> bool:
        """Whether another member should lead, because the others need not wait for this disk then.

        ``awaited`` is the zxid that waits only for the leader's own disk; 0 if there is none.
        """
        zxid, since = self._own_disk_awaited
        if awaited != zxid or not zxid:
            self._own_disk_awaited = (awaited, self.tick)
            return False
        return self.tick - since > self._limit
