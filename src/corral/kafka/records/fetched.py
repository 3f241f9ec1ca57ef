"""The record batches in a Fetch response, as a consumer reads them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import HEADER, HEADER_BYTES, LENGTH_END, MAGIC, BatchHeader, make_header, read_records

_ABORT_MARKER: Final = b"\0\0"
"""The type in the key of a control record."""


def whole_batches(data: bytes) -> Iterator[tuple[int, BatchHeader]]:
    """Where each whole batch begins, and its header. The last batch of a response may be incomplete."""
    start, size = 0, len(data)
    while size - start >= HEADER_BYTES:
        header = make_header(HEADER.unpack_from(data, start))
        if header.size > size - start or header.length < HEADER_BYTES - LENGTH_END:
            return
        if header.magic != MAGIC:
            raise ProtocolError(f"a record batch has the unknown format {header.magic}")
        yield start, header
        start += header.size


def has_whole_batch(data: bytes | bytearray | memoryview) -> bool:
    """Whether the records of a response begin with a whole batch, or a whole message of an old format."""
    return len(data) >= LENGTH_END + int.from_bytes(data[8:LENGTH_END])


class AbortedTransactions:
    """Decides which batches of a partition a consumer with ``read_committed`` skips (KIP-98)."""

    def __init__(self, aborted: Iterable[tuple[int, int]]) -> None:
        """``aborted`` has the producer id and the first offset of each aborted transaction."""
        self._later = sorted(aborted, key=lambda transaction: transaction[1], reverse=True)
        self._producers: set[int] = set()

    def hides(self, batch: bytes | memoryview, header: BatchHeader) -> bool:
        """Whether a batch is a marker or was aborted. Call it for all batches, in order."""
        while self._later and self._later[-1][1] <= header.last_offset:
            self._producers.add(self._later.pop()[0])
        if not header.is_control:
            return header.producer_id in self._producers and header.is_transactional
        # Compaction leaves a marker's batch without its record.
        if header.producer_id in self._producers and header.record_count:
            key = next(read_records(batch, header)).key or b""
            if key[2:4] == _ABORT_MARKER:
                self._producers.discard(header.producer_id)
        return True
