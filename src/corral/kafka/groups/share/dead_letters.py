"""Builds the records that a share group writes to its dead letter topic (KIP-1191). This has no I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.records.batch import HEADER_BYTES, BatchHeader, Record, build_batch, read_records
from corral.kafka.records.compression import Codec

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_REJECTED: Final = "Offset rejected by client."
_EXHAUSTED: Final = "Offset delivery count exceeded the threshold."
_RECORD_OVERHEAD: Final = 64
"""More than the lengths and deltas of a record with six headers."""


class DeadLetter(NamedTuple):
    """A record that a group has given up."""

    group_id: str
    topic: str
    partition: int
    offset: int
    deliveries: int
    is_exhausted: bool
    """Whether its last delivery has failed. Otherwise a member has rejected it."""

    def headers(self) -> list[tuple[str, bytes]]:
        """Where the record came from, under Apache Kafka's names."""
        values = {
            "topic": self.topic,
            "partition": self.partition,
            "offset": self.offset,
            "group": self.group_id,
            "delivery.count": self.deliveries,
            "message": _EXHAUSTED if self.is_exhausted else _REJECTED,
        }
        return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in values.items()]


class DeadLetterBatch(NamedTuple):
    """A batch, and how many dead letters it has."""

    data: bytes
    letters: int
    lacks_content: bool = False
    """Whether its only record was too large for the topic, and has neither key nor value."""


def read_originals(batches: bytes, letters: Sequence[DeadLetter]) -> dict[int, Record]:
    """The records of ``batches`` that are among the letters, by offset. Raises ProtocolError."""
    offsets = {letter.offset for letter in letters}
    originals: dict[int, Record] = {}
    position = 0
    while position < len(batches):
        header = BatchHeader.at(batches, position)
        if not header.is_control and any(header.base_offset <= offset <= header.last_offset for offset in offsets):
            records = read_records(memoryview(batches)[position:], header)
            originals.update((record.offset, record) for record in records if record.offset in offsets)
        position += header.size
    return originals


def build_dead_letters(
    letters: Sequence[DeadLetter], originals: Mapping[int, Record], now_ms: int, bytes_max: int
) -> DeadLetterBatch:
    """As many of the letters as fit into ``bytes_max``, and at least one."""
    records: list[Record] = []
    size = HEADER_BYTES
    for letter in letters:
        original, headers = originals.get(letter.offset), letter.headers()
        key, value = (original.key, original.value) if original else (None, None)
        size += _RECORD_OVERHEAD + len(key or b"") + len(value or b"") + sum(len(k) + len(v) for k, v in headers)
        if records and size > bytes_max:
            break
        records.append(Record(len(records), now_ms, key, value, headers))
    # The original may have fitted into its topic only because it was compressed.
    for codec in (Codec.NONE, Codec.ZSTD):
        if len(data := build_batch(records, codec=codec)) <= bytes_max:
            return DeadLetterBatch(data, len(records))
    return DeadLetterBatch(build_batch([records[0]._replace(key=None, value=None)]), 1, lacks_content=True)
