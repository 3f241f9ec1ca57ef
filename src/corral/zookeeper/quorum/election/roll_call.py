"""When a voter that may have lost data can help to elect a leader. This module does no I/O.

Two quorums share a voter, and that voter carries the acknowledged writes from one leader to the next. A voter without
its data cannot do that. So it votes only if:

- all voters look for a leader. Then no old leader counts on it, and the best of their histories is the best there is;
- or a quorum does, and none of them was ever in an ensemble. That is a first start, or looks exactly like one;
- or a quorum does, and the operator has accepted the loss.

A restored backup is far ahead of every other history. So its voter leaves the election to the complete voters if they
are a quorum: only a minority was restored, and the others have later writes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.zookeeper.quorum.election.vote import Role, Standing
from corral.zookeeper.quorum.leader.quorum_counts import is_quorum

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.zookeeper.quorum.election.vote import Notification
    from corral.zookeeper.quorum.ensemble import Ensemble


class RollCall:
    """The voters that have answered in one election. A history is an epoch and a zxid."""

    def __init__(self, me: int, standing: Standing, history: tuple[int, int], *, is_backup: bool = False) -> None:
        self._me = me
        self._is_backup = is_backup
        self.standing = standing
        self.history = history
        self.accepts_loss = False
        self.answers: dict[int, Notification] = {}
        """The newest notification of each other voter that looks for a leader."""

    def hear(self, sender: int, notification: Notification, candidate: int) -> None:
        """Note what a voter says, while this server is for ``candidate``."""
        if self.standing is Standing.NEW and self._shows_ensemble(notification):
            self.standing = Standing.INCOMPLETE
        if notification.role is Role.LOOKING:
            self.answers[sender] = notification
        elif notification.vote.leader != candidate:
            self.answers.pop(sender, None)

    def _shows_ensemble(self, notification: Notification) -> bool:
        if notification.standing is not Standing.COMPLETE:
            return notification.standing is Standing.INCOMPLETE
        # Apache's servers state no standing, and the epoch in their vote may be that of a new member's restored backup.
        new = {sid: each.history for sid, each in self.answers.items() if each.standing is Standing.NEW}
        vote = notification.vote
        return vote.epoch > 0 and {**new, self._me: self.history}.get(vote.leader) != (vote.epoch, vote.zxid)

    def missing(self, ensembles: Sequence[Ensemble]) -> set[int]:
        """The voters that have not answered."""
        return {sid for each in ensembles for sid in each.voters} - {self._me, *self.answers}

    def may_vote(self, ensembles: Sequence[Ensemble]) -> bool:
        """See the module."""
        if self.standing is Standing.COMPLETE:
            return True
        if self._is_backup and is_quorum(ensembles, self._with_other_history()):
            return False
        if not self.missing(ensembles):
            return True
        needs_only_quorum = self.standing is Standing.NEW or self.accepts_loss
        return needs_only_quorum and is_quorum(ensembles, {self._me, *self.answers})

    def _with_other_history(self) -> set[int]:
        """The complete voters that are for a history of an ensemble, and not for this server's."""
        return {
            sid
            for sid, each in self.answers.items()
            if each.standing is Standing.COMPLETE and 0 < each.vote.epoch != self.history[0]
        }

    def ahead_of(self, history: tuple[int, int], ensembles: Sequence[Ensemble]) -> set[int]:
        """The voters that have, or know of, a better history that can be elected."""
        return {
            sid
            for sid, each in self.answers.items()
            if max(each.history, (each.vote.epoch, each.vote.zxid)) > history
            and any(sid in ensemble.voters and ensemble.weight(each.vote.leader) for ensemble in ensembles)
        }

    def incomplete(self) -> set[int]:
        """The voters that may have lost data, this one included."""
        standings = {sid: each.standing for sid, each in self.answers.items()} | {self._me: self.standing}
        return {sid for sid, standing in standings.items() if standing is Standing.INCOMPLETE}
