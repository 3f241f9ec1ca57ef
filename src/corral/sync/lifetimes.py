"""The blocking twins of :mod:`corral.client.lifetimes`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.lifetimes import Closable as AsyncClosable
from corral.client.lifetimes import Startable as AsyncStartable
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from types import TracebackType
    from typing import Self


__all__ = [
    "Closable",
    "Startable",
]


class Closable(Twin[AsyncClosable], of=AsyncClosable):
    """Is closed at the end of its ``with`` block."""

    def close(self) -> None:
        """Release what it uses."""
        self._portal.leave(self._original.close)

    def __enter__(self) -> Self:
        self._portal.enter(self._original)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._portal.end_block(self._original.__aexit__, kind, error, trace)


class Startable(Closable, of=AsyncStartable):
    """Is started at the beginning of its ``with`` block, and closed at the end."""

    _original: AsyncStartable

    def start(self) -> Self:
        """Begin to work; returns the object itself."""
        self._portal.call(self._original.start)
        return self

    def __enter__(self) -> Self:
        self._portal.enter(self._original)
        return self
