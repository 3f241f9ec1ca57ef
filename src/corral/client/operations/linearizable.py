"""Reads that see everything that was written before the call.

The client first sends a *barrier*: a sync that the leader confirms with a quorum (:mod:`corral.jute.extensions`). The
read follows on the same connection. A server answers the requests of a connection in order, and it rejects a client
that has seen newer data than the server has. So a read that is answered after its barrier sees what the sync has
brought, even if the session has moved to another connection.

A server without this extension answers the sync without the word ``quorum``. The read then fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.client.errors import UnimplementedError
from corral.client.results import decode_nothing
from corral.client.session.calls import Call
from corral.jute.errors import error_of
from corral.jute.extensions import QUORUM, asks_for_quorum
from corral.jute.ops import SYNC

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

_ROOT: Final = b"\0\0\0\1/"


class QuorumSync(Call):
    """A sync that succeeds only if a quorum has confirmed the leader."""

    __slots__ = ()

    def __init__(self, path: str, future: asyncio.Future[Any], key: bytes = _ROOT) -> None:
        """``key`` is the encoded path that is sent to the server."""
        super().__init__(SYNC, key + QUORUM, decode_nothing, future, path, repeatable=True)

    def complete(self, frame: bytes, start: int, end: int) -> None:
        if asks_for_quorum(frame[start:end]):
            super().complete(frame, start, end)
        else:
            self.fail(_unsupported(self.path))


def _unsupported(path: str) -> UnimplementedError:
    return UnimplementedError(f"{path}: the server or its leader does not support linearizable reads")


class Barrier(QuorumSync):
    """The sync before linearizable reads. Its own future is not awaited; the reads check its outcome."""

    __slots__ = ("is_passed", "refusal")

    def __init__(self, future: asyncio.Future[Any]) -> None:
        super().__init__("a linearizable read", future)
        self.is_passed = False
        self.refusal: Callable[[str], Exception] | None = None
        """If the barrier was refused: makes the exception for a read of a path."""

    def complete(self, frame: bytes, start: int, end: int) -> None:
        self.is_passed = True
        super().complete(frame, start, end)

    def refuse(self, code: int) -> None:
        self.refusal = lambda path: error_of(code, path)
        self._end()

    def fail(self, error: Exception) -> None:
        # After a lost connection the reads fail or are repeated by themselves.
        if isinstance(error, UnimplementedError):
            self.refusal = _unsupported
        self._end()

    def _end(self) -> None:
        if not self.future.done():
            self.future.set_result(None)


class LinearizableRead(Call):
    """A read whose answer is accepted only after its barrier. If the barrier is late, the read is passed to
    ``again``."""

    __slots__ = ("_again", "_read", "barrier")

    def __init__(self, read: Call, barrier: Barrier, again: Callable[[LinearizableRead], None]) -> None:
        super().__init__(read.code, read.body, read.decode, read.future, read.path, repeatable=True)
        self._read = read
        self._again = again
        self.barrier = barrier

    def complete(self, frame: bytes, start: int, end: int) -> None:
        if self._is_valid():
            self._read.complete(frame, start, end)

    def refuse(self, code: int) -> None:
        if self._is_valid():
            self._read.refuse(code)

    def _is_valid(self) -> bool:
        barrier = self.barrier
        if barrier.refusal is not None:
            self.fail(barrier.refusal(self.path))
        elif barrier.is_passed:
            return True
        elif not self.future.done():
            self._again(self)
        return False
