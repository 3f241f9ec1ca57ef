"""Deletes exactly the znodes that were read before, and only if they have not changed."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from corral.client import ConnectionLoss, KeeperError, SessionExpired
from corral.client.errors import BadVersionError, NoAuthError, NoNodeError, NotEmptyError
from corral.subtrees.reading import WINDOW, stat_of
from corral.subtrees.writing import ROUNDS_MAX, Outcome, Tally, all_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.client import Client, Stat


class Doomed(NamedTuple):
    """A znode to delete, if it has not changed."""

    path: str
    czxid: int
    mzxid: int
    version: int

    @classmethod
    def seen(cls, path: str, stat: Stat) -> Doomed:
        """The znode that had this stat."""
        return cls(path, stat.czxid, stat.mzxid, stat.version)


class Deleter:
    """Deletes znodes. Those that have changed, have other children, or may not be deleted, stay."""

    def __init__(
        self, client: Client, tally: Tally, on_outcome: Callable[[Outcome, str], None], *, dry_run: bool = False
    ) -> None:
        self._client = client
        self._tally = tally
        self._on_outcome = on_outcome
        self._dry_run = dry_run

    async def delete(self, doomed: Sequence[Doomed]) -> None:
        """Delete the znodes, the last one first, because children come after their parents. Znodes that another client
        has deleted count as deleted.

        Raises ConnectionLoss or SessionExpired after ROUNDS_MAX attempts. The tally then counts what was done.
        """
        if self._dry_run:
            for each in reversed(doomed):
                self._count(each)
            return
        for end in range(len(doomed), 0, -WINDOW):
            await self._delete_batch(doomed[max(0, end - WINDOW) : end][::-1])

    async def _delete_batch(self, batch: Sequence[Doomed]) -> None:
        for _ in range(ROUNDS_MAX):
            batch, error = await self._try(await self._still_as_seen(batch))
            if error is None:
                return
        assert error is not None
        raise error

    async def _still_as_seen(self, batch: Sequence[Doomed]) -> list[Doomed]:
        """The znodes that have not changed. A znode that was deleted and created again may have the same version, but
        it has other zxids."""
        same: list[Doomed] = []
        stats = await all_of(stat_of(self._client, each.path) for each in batch)
        for each, stat in zip(batch, stats, strict=True):
            if stat is None or (stat.czxid, stat.mzxid) == (each.czxid, each.mzxid):
                same.append(each)
            else:
                self._keep(each, "has changed meanwhile")
        return same

    async def _try(self, batch: Sequence[Doomed]) -> tuple[list[Doomed], KeeperError | None]:
        """Delete the znodes. Returns those whose replies were lost, and the error."""
        self._tally.in_doubt = len(batch)
        results = await asyncio.gather(
            *[self._client.delete(each.path, version=each.version) for each in batch], return_exceptions=True
        )
        lost: list[Doomed] = []
        loss: KeeperError | None = None
        failure: BaseException | None = None
        for each, result in zip(batch, results, strict=True):
            match result:
                case None | NoNodeError():
                    self._count(each)
                case ConnectionLoss() | SessionExpired():
                    lost.append(each)
                    loss = result
                case NotEmptyError() if lost:
                    # Its children may be among the znodes whose replies were lost.
                    lost.append(each)
                case NotEmptyError():
                    self._keep(each, "has children that stay")
                case BadVersionError():
                    self._keep(each, "has changed meanwhile")
                case NoAuthError():
                    self._keep(each, "may not be deleted")
                case _:
                    failure = failure or result
        self._tally.in_doubt = len(lost)
        if failure is not None:
            raise failure
        return lost, loss

    def _count(self, deleted: Doomed) -> None:
        self._tally.add(Outcome.DELETED)
        self._on_outcome(Outcome.DELETED, deleted.path)

    def _keep(self, each: Doomed, why: str) -> None:
        self._tally.complaints.append(f"{each.path}: not deleted, because it {why}")
