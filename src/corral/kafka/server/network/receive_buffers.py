"""Memory that connections receive into.

All connections receive into one shared buffer, because each handles what it received before the next one receives. Only
a connection with an incomplete frame needs a buffer of its own. So thousands of quiet connections cost no memory, and
large requests are not copied.
"""

from __future__ import annotations

import mmap
from typing import Final

SHARED_BYTES: Final = 1 << 20
_SMALL_BYTES: Final = SHARED_BYTES // 4
"""Up to this size a frame is copied into a buffer of its size: cheaper than to occupy a shared buffer."""
_SPARE_MAX: Final = 4
"""Buffers that are kept for the next use."""


class ReceiveBuffers:
    """The buffers of all connections of one event loop."""

    def __init__(self) -> None:
        self._spare: list[memoryview] = []
        self.shared = self._take_spare()
        """Whatever a connection receives here, it handles or moves before it returns to the event loop."""

    def allocate(self, size: int) -> memoryview:
        """A buffer of at least ``size`` bytes. Large ones take memory only as far as they are written to."""
        if size <= _SMALL_BYTES:
            return memoryview(bytearray(size))
        if size <= SHARED_BYTES:
            return self._take_spare()
        return memoryview(mmap.mmap(-1, size))

    def take_shared(self) -> memoryview:
        """Let a connection keep the shared buffer, with what it has just received. Another one becomes the shared."""
        taken = self.shared
        self.shared = self._take_spare()
        return taken

    def give_back(self, buffer: memoryview) -> None:
        """The connection needs ``buffer`` no longer."""
        if len(buffer) == SHARED_BYTES and len(self._spare) < _SPARE_MAX:
            self._spare.append(buffer)

    def _take_spare(self) -> memoryview:
        return self._spare.pop() if self._spare else memoryview(mmap.mmap(-1, SHARED_BYTES))


def is_worth_keeping(size: int) -> bool:
    """Whether a connection should keep the shared buffer for a frame of ``size`` bytes rather than copy it."""
    return size > _SMALL_BYTES


def is_reused(request_bytes: int) -> bool:
    """Whether the memory of a request may be overwritten after its handler returns. Larger buffers are used once."""
    return request_bytes <= SHARED_BYTES
