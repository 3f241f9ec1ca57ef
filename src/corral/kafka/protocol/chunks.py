"""Encoding of large messages in short steps.

A message is written into a :class:`Chunk`. When the chunk is full, each open array leaves a gap for its remaining
elements. A small message has no gaps and is complete at once; :func:`write_in_steps` fills the gaps of a large one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from corral.kafka.protocol.limits import RESPONSE_BYTES_MAX
from corral.kafka.protocol.primitives import LimitError
from corral.system.turns import TURN_US, Steps

CHUNK_BYTES: Final = 8192
"""Small structures of this total size take about one turn to encode."""
COPIED_BYTES_MAX: Final = 8 * CHUNK_BYTES
"""Bytes that one turn may copy, or let C encode."""


class Chunk(bytearray):
    """Encoded bytes, and the gaps in them."""

    gaps: tuple[tuple[int, Callable[[Chunk], None]], ...] = ()
    """The position of each gap, and what writes its bytes."""
    free_bytes = 0
    """Bytes that do not count as work, because they were only copied."""

    def defer(self, write: Callable[[Chunk], None]) -> None:
        """Leave a gap at the current end."""
        self.gaps += ((len(self), write),)


def encoding_us(size: int) -> int:
    """Estimated time to make and encode small structures of a total size."""
    return size * TURN_US // CHUNK_BYTES


def check_response_size(size: int) -> None:
    """Raise LimitError if a response is too large."""
    if size > RESPONSE_BYTES_MAX:
        raise LimitError(
            f"The response would exceed the limit of {RESPONSE_BYTES_MAX} bytes. Ask for less in one request."
        )


# Bypassed by C
def write_in_steps(first: Chunk) -> Steps[bytearray]:
    """The bytes of a chunk with all its gaps filled. Raises LimitError."""
    out = bytearray()
    waiting: list[bytearray | Callable[[Chunk], None]] = []
    chunk = first
    while True:
        end = len(chunk)
        for position, write in reversed(chunk.gaps):
            waiting += (chunk[position:end], write)
            end = position
        out += chunk[:end]
        following = None
        while waiting and isinstance(following := waiting.pop(), bytearray):
            out += following
        check_response_size(len(out))
        yield encoding_us(len(chunk) - chunk.free_bytes)
        if not callable(following):
            return out
        chunk = Chunk()
        following(chunk)
