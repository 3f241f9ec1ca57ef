"""Requests, from the call to the result."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.jute.errors import ErrorCode, NoNodeError, error_of

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    Decoder = Callable[[bytes, int, int], Any]


class Call:
    """One request and the future for its result.

    A *repeatable* request only reads. If the connection breaks before the reply, the client sends it again on the next
    one.
    """

    __slots__ = ("answered", "body", "code", "decode", "future", "path", "repeatable", "tries", "waits_until", "xid")

    def __init__(
        self,
        code: int,
        body: bytes,
        decode: Decoder,
        future: asyncio.Future[Any],
        path: str,
        *,
        repeatable: bool,
        answered: Callable[[int], None] | None = None,
    ) -> None:
        self.code = code
        self.body = body
        self.decode = decode
        self.future = future
        self.path = path
        """The path or description that error messages begin with."""
        self.repeatable = repeatable
        self.answered = answered
        """Called with the reply's error code (0: none) as soon as the reply arrives, before any later reply or event.
        """
        self.tries = 0
        self.xid = 0
        self.waits_until = 0.0
        """The loop time at which the call fails if there is still no connection."""

    def __repr__(self) -> str:
        return f"<Call {self.code} {self.path} xid={self.xid}>"

    def complete(self, frame: bytes, start: int, end: int) -> None:
        """Set the result that ``frame`` has from ``start`` to ``end``."""
        result = self.decode(frame, start, end)
        if self.answered is not None:
            self.answered(0)
        if not self.future.done():
            self.future.set_result(result)

    def refuse(self, code: int) -> None:
        """Set the exception for the server's error code."""
        if self.answered is not None:
            self.answered(code)
        self.fail(error_of(code, self.path))

    def fail(self, error: Exception) -> None:
        """Set an exception, because there will be no reply."""
        if not self.future.done():
            self.future.set_exception(error)


class CreateCall(Call):
    """A create request. If it is refused because there is no such znode, the parent is meant."""

    __slots__ = ()

    def refuse(self, code: int) -> None:
        if code == ErrorCode.NO_NODE:
            self.fail(NoNodeError(f"{self.path}: its parent does not exist; parents=True creates it"))
        super().refuse(code)


class ExistsCall(Call):
    """An exists request. "No such znode" is its answer None, not an error."""

    __slots__ = ()

    def refuse(self, code: int) -> None:
        if code != ErrorCode.NO_NODE:
            super().refuse(code)
            return
        if self.answered is not None:
            self.answered(code)
        if not self.future.done():
            self.future.set_result(None)
