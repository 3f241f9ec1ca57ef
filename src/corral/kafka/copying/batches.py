"""Takes record batches from one cluster, and makes them ready for another. This has no I/O.

Most batches stay as they are, compressed: only the fields of their producer change. So a copy costs little more than
its checksum. Batches that a broker would refuse are written again: those with gaps that compaction has left, and those
whose times the broker has set. Small ones are joined, because each needs a request of its own. Batches above the
target's size limit are split.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import (
    HAS_DELETE_HORIZON,
    HEADER_BYTES,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    BatchHeader,
    Record,
    as_copy,
    build_batch,
    checksum,
    read_records,
    set_producer,
)
from corral.kafka.records.budget import Budget
from corral.kafka.records.compression import Codec, decompress_view
from corral.kafka.records.fetched import AbortedTransactions, whole_batches
from corral.kafka.records.summary import summarize

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Iterator, Sequence

NO_LIMIT: Final = (1 << 31) - 1
"""The largest size and the largest offset delta that a batch can have."""
_SMALL_BYTES: Final = 4096
_FEW_RECORDS: Final = 100
"""A batch that is smaller in both ways is joined with its neighbours."""
_JOINED_BYTES: Final = 256 << 10
_JOINED_RECORDS: Final = 5000
_REBUILT: Final = LOG_APPEND_TIME | HAS_DELETE_HORIZON


class CopiedRange(NamedTuple):
    """Records that follow each other directly on both sides."""

    source: int
    target: int
    length: int


class Copied(NamedTuple):
    """A record batch for the target."""

    data: bytearray
    record_count: int
    sources: Sequence[tuple[int, int]]
    """The offsets that its records have at the source: first ones, and how many follow each other from there."""

    def offsets(self) -> Iterator[int]:
        """The offset of each record at the source."""
        for first, length in self.sources:
            yield from range(first, first + length)

    def records(self) -> Iterator[Record]:
        """The records, with their offsets at the source. Raises ProtocolError."""
        records = read_records(bytes(self.data), errors="surrogateescape")
        return (record._replace(offset=offset) for offset, record in zip(self.offsets(), records, strict=True))

    def oldest_ms(self) -> int:
        """The smallest timestamp of the records. Raises ProtocolError."""
        header, budget = BatchHeader.at(self.data), Budget()
        plain = decompress_view(header.codec, memoryview(self.data)[HEADER_BYTES:], budget)
        largest, smallest, *_ = summarize(plain, header.record_count, header.base_timestamp, budget)
        return min(smallest, largest)

    def ranges(self, base_offset: int) -> Iterator[CopiedRange]:
        """Where the records are now, if the batch begins at an offset of the target."""
        for source, length in self.sources:
            yield CopiedRange(source, base_offset, length)
            base_offset += length


class Selection(NamedTuple):
    """What one Fetch response of the source brings."""

    batches: list[Copied]
    position: int
    """The next offset to read."""


def transactional_producers(data: bytes) -> set[int]:
    """The ids of producers that have written in transactions."""
    return {header.producer_id for _, header in whole_batches(data) if header.attributes & TRANSACTIONAL}


def select(
    data: bytes,
    position: int,
    aborted: Iterable[tuple[int, int]],
    returning: Collection[int] = (),
    *,
    keeps_offsets: bool = False,
    stop: int | None = None,
    max_bytes: int = NO_LIMIT,
) -> Selection:
    """The committed records in a response, from an offset on.

    Args:
        data: record batches as a source sends them to a consumer of committed records.
        position: the first offset that is wanted.
        aborted: producer ids and first offsets of the aborted transactions in it, as the source names them.
        returning: ids of producers whose records are passed over, because they come from the target.
        keeps_offsets: the target stores records at their offsets.
        stop: batches that begin at this offset or later are not wanted.
        max_bytes: the largest batch that the target accepts. Only a batch with a single record can be larger.

    Raises ProtocolError if the data is damaged.
    """
    first = position
    groups: list[list[tuple[BatchHeader, memoryview]]] = []
    """Each becomes one batch."""
    joined_bytes = joined_records = 0
    """Of the last group, if small batches can be added to it."""
    transactions = AbortedTransactions(aborted)
    view = memoryview(data)
    joined_max = min(_JOINED_BYTES, max_bytes)
    for start, header in whole_batches(data):
        last = header.last_offset
        if last < first:
            continue
        if stop is not None and header.base_offset >= stop:
            position = max(position, stop)
            break
        position = last + 1
        producer, count, size = header.producer_id, header.record_count, header.size
        batch = view[start : start + size]
        if checksum(batch) != header.crc:
            # The copy gets a new checksum, which would hide the damage.
            raise ProtocolError(f"the batch at offset {header.base_offset} has a wrong checksum")
        if transactions.hides(batch, header) or not count or (producer in returning and header.is_transactional):
            continue
        is_small = size < _SMALL_BYTES and count < _FEW_RECORDS
        if (
            is_small
            and joined_bytes
            and joined_bytes + size <= joined_max
            and joined_records + count <= _JOINED_RECORDS
            and groups[-1][0][0].codec == header.codec
            and last - groups[-1][0][0].base_offset <= NO_LIMIT
        ):
            groups[-1].append((header, batch))
        else:
            groups.append([(header, batch)])
            joined_bytes = joined_records = 0
        if is_small:
            joined_bytes += size
            joined_records += count
    copy = _keep if keeps_offsets else _copy
    return Selection([batch for group in groups for batch in copy(group, first, max_bytes)], position)


def _keep(group: list[tuple[BatchHeader, memoryview]], first: int, max_bytes: int) -> Iterator[Copied]:
    """Batches with the records of a group from an offset on, at their offsets."""
    header, batch = group[0]
    if len(group) == 1 and header.base_offset >= first and header.size <= max_bytes:
        yield Copied(as_copy(batch), header.record_count, ((header.base_offset, header.record_count),))
        return
    for records, data in _fit(_records(group, first), Codec(header.codec), max_bytes, renumber=False):
        yield Copied(bytearray(data), len(records), ((records[0].offset, len(records)),))


def _copy(group: list[tuple[BatchHeader, memoryview]], first: int, max_bytes: int) -> Iterator[Copied]:
    """Batches with the records of a group from an offset on, without gaps between their offsets."""
    header, batch = group[0]
    count = header.record_count
    if (
        len(group) == 1
        and not header.attributes & _REBUILT
        and count == header.last_offset_delta + 1
        and header.base_offset >= first
        and header.size <= max_bytes
    ):
        yield Copied(bytearray(batch), count, ((header.base_offset, count),))
        return
    yield from _renumbered(_records(group, first), Codec(header.codec), max_bytes)


def without(batch: Copied, offsets: Container[int], max_bytes: int) -> Iterator[Copied]:
    """Batches with the records of a batch, except those at these offsets of the source. Raises ProtocolError."""
    if any(offset in offsets for offset in batch.offsets()):
        kept = [record for record in batch.records() if record.offset not in offsets]
        yield from _renumbered(kept, Codec(BatchHeader.at(batch.data).codec), max_bytes)
    else:
        yield batch


def _renumbered(originals: list[Record], codec: Codec, max_bytes: int) -> Iterator[Copied]:
    for records, data in _fit(originals, codec, max_bytes, renumber=True):
        sources: list[tuple[int, int]] = []
        for record in records:
            if sources and sources[-1][0] + sources[-1][1] == record.offset:
                sources[-1] = sources[-1][0], sources[-1][1] + 1
            else:
                sources.append((record.offset, 1))
        yield Copied(bytearray(data), len(records), sources)


def _records(group: list[tuple[BatchHeader, memoryview]], first: int) -> list[Record]:
    # A header name need not be UTF-8, and its bytes must stay as they are.
    records = (record for header, batch in group for record in read_records(batch, header, errors="surrogateescape"))
    return [record for record in records if record.offset >= first]


def _fit(
    records: list[Record], codec: Codec, max_bytes: int, *, renumber: bool
) -> Iterator[tuple[list[Record], bytes]]:
    """Encode records in batches of at most ``max_bytes``. Yields each batch with its records."""
    if not records:
        return
    numbered = [record._replace(offset=index) for index, record in enumerate(records)] if renumber else records
    data = build_batch(numbered, codec=codec)
    if len(data) <= max_bytes:
        yield records, data
    elif len(records) == 1:
        # The record fitted as its producer compressed it. Every broker since 0.11 accepts these two codecs.
        yield records, min(data, build_batch(numbered), build_batch(numbered, codec=Codec.GZIP, level=9), key=len)
    else:
        length = max(1, len(records) // (len(data) // max(max_bytes, 1) + 1))
        for start in range(0, len(records), length):
            yield from _fit(records[start : start + length], codec, max_bytes, renumber=renumber)


def stamp(batch: bytearray, producer_id: int, epoch: int, sequence: int, *, transactional: bool = True) -> None:
    """Make a batch one of an idempotent producer, and by default of its transaction."""
    set_producer(batch, producer_id, epoch, sequence, transactional=transactional)
    # Base offset and leader epoch are the target's, and not part of the checksum.
    batch[:8] = bytes(8)
    batch[12:16] = b"\xff\xff\xff\xff"
