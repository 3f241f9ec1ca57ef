"""Compacts a journal in memory while it is loaded, so that a coordinator decodes only one record of each key.

The active segment is never compacted on disk, and mostly consists of commits that later ones have replaced.

The C extension bypasses much of this module for uncompressed batches.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import TRANSACTIONAL, BatchHeader, Record
from corral.kafka.records.keyed import keyed_batch
from corral.system.native import NATIVE
from corral.system.turns import slices

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_COMMIT: Final = b"\0\1"
"""The type in the key of a commit marker, after two bytes of version."""
_BATCH_RECORDS: Final = 250
"""A coordinator decodes that many in about one turn of the event loop."""
_PLAIN: Final = BatchHeader.at(keyed_batch([(b"", None)], 0))

_native: Final = NATIVE
"""See ``native/broker/newest_records.c``."""


class NewestRecords:
    """The newest committed record of each key, tombstones included, and the records of open transactions."""

    def __init__(self) -> None:
        self._committed: dict[bytes, Record] = {}
        """In the order in which they took effect."""
        self._open: dict[int, dict[bytes, Record]] = {}
        """By producer id."""

    def add(self, header: BatchHeader, records: Sequence[Record]) -> None:
        """Take over the next batch, which has at least one record."""
        if header.is_control:
            ended = self._open.pop(header.producer_id, {})
            if (records[0].key or b"")[2:4] == _COMMIT:
                for record in filter(self._is_newest, ended.values()):
                    _put(self._committed, record)
            return
        target = self._open.setdefault(header.producer_id, {}) if header.is_transactional else self._committed
        for record in records:
            _put(target, record._replace(headers=()) if record.headers else record)

    def add_usual(self, data: memoryview) -> int:
        """Let C take whole batches up to the first unusual one. Returns their size."""
        if _native is None:
            return 0
        return _native.note_newest(data, Record, self._committed, self._open)

    def _is_newest(self, record: Record) -> bool:
        """The position of a transaction's record counts, not that of its marker."""
        return self._committed.get(record.key or b"", record).offset <= record.offset

    def batches(self) -> Iterator[tuple[BatchHeader, list[Record]]]:
        """Batches with the same effect as all that were added. Headers have only attributes and the producer id."""
        for records in slices(self._committed.values(), _BATCH_RECORDS):
            yield _PLAIN, records
        pending = [(each, producer_id) for producer_id, records in self._open.items() for each in records.values()]
        for record, producer_id in sorted(pending, key=lambda each: each[0].offset):
            if self._is_newest(record):
                yield _PLAIN._replace(attributes=TRANSACTIONAL, producer_id=producer_id), [record]


def _put(records: dict[bytes, Record], record: Record) -> None:
    key = record.key or b""
    records.pop(key, None)
    records[key] = record
