"""The last offset of each key, which decides what compaction keeps.

The C extension bypasses ``KeyOffsets`` with a class of the same name.
"""

from __future__ import annotations

import hashlib
import os
from typing import Final, TypeAlias, cast

from corral.system.disk.filesystem import Data
from corral.system.native import NATIVE

_DIGEST_BYTES: Final = 16
_SECRET_BYTES: Final = 16

Kept: TypeAlias = tuple[int, bool, int, bytes]
"""What stays of a batch: number of records, whether one has no value, the largest timestamp delta, and the records."""


class KeyOffsets:
    """A dictionary of offsets. ``native/records/key_offsets.c`` does the same with less memory."""

    def __init__(self) -> None:
        self._offsets: dict[bytes, int] = {}

    def __repr__(self) -> str:
        return f"<KeyOffsets of {len(self)} keys>"

    def __len__(self) -> int:
        return len(self._offsets)

    def set(self, key: bytes, offset: int) -> None:
        """Remember the offset of a key."""
        self._offsets[_digest(key)] = offset

    def is_older(self, key: bytes, offset: int) -> bool:
        """Whether a later offset of the key is known."""
        return offset < self._offsets.get(_digest(key), offset)

    def note(self, data: Data, count: int, base_offset: int) -> bool:
        """Remember the keys of ``count`` uncompressed records at once. False if :meth:`set` has to do it."""
        return False

    def keep(self, data: Data, count: int, base_offset: int, end_offset: int, drops_tombstones: bool) -> Kept | None:
        """What stays of ``count`` uncompressed records; None if :meth:`is_older` has to tell for each one.

        Records from ``end_offset`` on stay in any case.
        """
        return None

    def note_batches(self, descriptor: int, position: int, size: int, first_dirty: int, limit: int) -> tuple[int, int]:
        """Remember the keys of the next plain batches of a file, without the GIL, up to ``limit`` keys in all.

        Returns the position and the offset after them. Plain: no compression, transaction or delete horizon.
        """
        return position, 0

    def keep_batches(self, descriptor: int, position: int, size: int, end_offset: int, stop: int) -> tuple[int, bytes]:
        """Compact the next plain batches below the offset ``stop`` that keep no tombstone, without the GIL.

        Returns the position after them, and what stays.
        """
        return position, b""


def _digest(key: bytes) -> bytes:
    # A short key cannot be taken for a digest: those are longer by one byte.
    return key if len(key) <= _DIGEST_BYTES else hashlib.blake2b(key, digest_size=_DIGEST_BYTES + 1).digest()


def make_key_offsets() -> KeyOffsets:
    """Without any key."""
    if NATIVE is None:
        return KeyOffsets()
    # What it finds does not depend on the secret, so a simulation repeats itself.
    return cast("KeyOffsets", NATIVE.KeyOffsets(os.urandom(_SECRET_BYTES)))
