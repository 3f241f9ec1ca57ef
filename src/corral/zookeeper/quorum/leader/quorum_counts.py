"""Waits of a leader for a quorum: for promises of epochs, and for acknowledgements."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from corral.zookeeper.quorum.ensemble import Ensemble


def is_quorum(ensembles: Sequence[Ensemble], sids: Collection[int]) -> bool:
    """Whether ``sids`` are a quorum in each of the configurations."""
    return all(ensemble.is_quorum(sids) for ensemble in ensembles)


class EpochChoice:
    """Finds the new epoch, larger than any that a quorum has ever promised. It does not change afterwards."""

    def __init__(self, ensembles: Callable[[], Sequence[Ensemble]]) -> None:
        self._ensembles = ensembles
        self._heard: set[int] = set()
        self._epoch = 1
        self.chosen: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def hear(self, sid: int, accepted_epoch: int, *, votes: bool) -> None:
        """Count a member, which has promised ``accepted_epoch`` before."""
        if self.chosen.done():
            return
        self._epoch = max(self._epoch, accepted_epoch + 1)
        if votes:
            self._heard.add(sid)
            if is_quorum(self._ensembles(), self._heard):
                self.chosen.set_result(self._epoch)


class Acknowledgements:
    """Waits until a quorum has acknowledged one thing."""

    def __init__(self, ensembles: Callable[[], Sequence[Ensemble]]) -> None:
        self._ensembles = ensembles
        self.given: set[int] = set()
        self.enough: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def give(self, sid: int) -> None:
        """``sid`` acknowledges."""
        self.given.add(sid)
        if not self.enough.done() and is_quorum(self._ensembles(), self.given):
            self.enough.set_result(None)
