"""Finds the keys whose last value differs between the replicas of a compacted partition, in bounded memory."""

from __future__ import annotations

import asyncio
import heapq
import os
import tempfile
from array import array
from contextlib import closing, contextmanager
from typing import IO, TYPE_CHECKING, Final, NamedTuple

from corral.ops.verify.results import NotComparableError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from corral.ops.verify.batches import Record

_BUCKETS: Final = 1024
"""One bucket's keys are in a dictionary at a time: a million of them for a partition with a billion keys."""
_MEMORY_RECORDS: Final = 500_000
"""An entry has 24 bytes. More entries go to a temporary file."""
_TOMBSTONE: Final = 1
_WORDS: Final = 3


class Suspect(NamedTuple):
    """A key on which the replicas do not agree."""

    first_offset: int
    last_values: tuple[int | None, ...]
    """For each replica, the offset of the key's last value; None if it has none, or a tombstone."""


class KeyLog:
    """The hash of each record's key, its offset, and the replicas that have the record. Methods raise OSError."""

    def __init__(self, starts: Sequence[int]) -> None:
        """``starts`` has for each replica the offset below which retention may have taken its records."""
        self._starts = starts
        self.everyone = (1 << len(starts)) - 1
        """The bit mask of all replicas."""
        self._buckets = [array("q") for _ in range(_BUCKETS)]
        self._count = 0
        self._file: IO[bytes] | None = None
        self._spills: list[array[int]] = []
        """For each time that the buckets were written, where each begins in the file, and where the last one ends."""

    def close(self) -> None:
        """Remove the temporary file."""
        if self._file is not None:
            self._file.close()

    def add(self, records: list[Record], holders: int) -> None:
        """Note committed records, in the order of their offsets. ``holders`` has a bit for each replica with them."""
        buckets, flags = self._buckets, holders << 1
        for offset, key, is_tombstone, _, _ in records:
            # Cleaners drop records without a key.
            if key is not None:
                hashed = hash(key)
                buckets[hashed % _BUCKETS].fromlist([hashed, offset, flags | is_tombstone])
        self._count += len(records)
        if self._count >= _MEMORY_RECORDS:
            self._spill()

    def _spill(self) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(prefix="corral-verify-")  # noqa: SIM115 - closed by close()
        positions = array("q", [self._file.tell()])
        for bucket in self._buckets:
            positions.append(positions[-1] + self._file.write(bucket))
            del bucket[:]
        self._file.flush()
        self._spills.append(positions)
        self._count = 0

    def _chunks(self, bucket: int) -> Iterator[array[int]]:
        for positions in self._spills:
            assert self._file is not None
            start, end = positions[bucket : bucket + 2]
            yield array("q", os.pread(self._file.fileno(), end - start, start))
        yield self._buckets[bucket]

    async def suspects(self, limit: int, is_wanted: Callable[[Suspect], bool] | None = None) -> list[Suspect]:
        """The keys whose last values differ, at most ``limit``, by their first offset."""
        found: list[Suspect] = []
        for bucket in range(_BUCKETS):
            if self._spills or self._buckets[bucket]:
                more = filter(is_wanted, self._suspects_of(bucket))
                found = heapq.nsmallest(limit, [*found, *more], key=lambda each: each.first_offset)
                await asyncio.sleep(0)
        return found

    def _suspects_of(self, bucket: int) -> Iterable[Suspect]:
        last: dict[int, int] = {}
        for chunk in self._chunks(bucket):
            last.update(zip(chunk[::_WORDS], chunk[2::_WORDS], strict=True))
        # A key is settled if all replicas have its last record.
        values: dict[int, list[int | None]] = {
            hashed: [None] * len(self._starts) for hashed, flags in last.items() if flags >> 1 != self.everyone
        }
        for chunk in self._chunks(bucket) if values else ():
            for hashed, offset, flags in zip(chunk[::_WORDS], chunk[1::_WORDS], chunk[2::_WORDS], strict=True):
                if (offsets := values.get(hashed)) is not None:
                    for replica, start in enumerate(self._starts):
                        if flags >> 1 + replica & 1 or offset < start:
                            offsets[replica] = None if flags & _TOMBSTONE else offset
        for offsets in values.values():
            # A value that has expired on a replica agrees with anything.
            expired = [each is not None and each < start for each, start in zip(offsets, self._starts, strict=True)]
            if len({each for each, is_gone in zip(offsets, expired, strict=True) if not is_gone}) > 1:
                kept = tuple(None if is_gone else each for each, is_gone in zip(offsets, expired, strict=True))
                yield Suspect(min(each for each in kept if each is not None), kept)


@contextmanager
def key_log(starts: Sequence[int]) -> Iterator[KeyLog]:
    """Open a :class:`KeyLog`. Raises NotComparableError if its file cannot be written."""
    try:
        with closing(KeyLog(starts)) as keys:
            yield keys
    except OSError as error:
        reason = f"cannot keep the keys in {tempfile.gettempdir()}: {error.strerror}; see TMPDIR"
        raise NotComparableError(reason) from error
