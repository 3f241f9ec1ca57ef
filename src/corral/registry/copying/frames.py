"""Finds what may be schema ids in records; see :mod:`corral.schemas.framing`. This has no I/O.

A mention is a letter and the frame: ``k`` or ``v`` for a prefix of the key or the value, and ``K`` or ``V`` for a
header.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import HEADER_BYTES, BatchHeader, read_records
from corral.kafka.records.budget import Budget
from corral.kafka.records.compression import Codec, decompress_lz4_blocks, decompress_view
from corral.schemas.framing import frame_in_headers, read_id
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.schemas.framing import Headers, SchemaId
    from corral.system.disk.filesystem import Data

_FRAME_BYTES: Final = (5, 17)
"""By the first byte: with an id, and with a GUID."""
_LONG_BYTES: Final = 8
"""Keys and values of this size are often numbers."""


def part_of(mention: bytes) -> str:
    """Whether it is about the key or the value, as that word."""
    return "key" if mention[0] in b"kK" else "value"


def id_of(mention: bytes) -> SchemaId:
    return read_id(mention[1:])[0]


def is_in_header(mention: bytes) -> bool:
    """Only serializers write such a header, while any binary data can begin like a frame."""
    return mention[0] in b"KV"


# Twin in C: add_mention in native/records/records.c
def may_be_long(mention: bytes, data: bytes) -> bool:
    """Whether the key or value with this mention may be a number of 8 bytes."""
    return len(data) == _LONG_BYTES and not is_in_header(mention)


# Twin in C: read_frames in native/records/records.c
def mentions_in_record(key: bytes | None, value: bytes | None, headers: Headers) -> Iterator[tuple[bytes, bytes]]:
    """Each mention with its key or value. A header replaces the prefix."""
    for part, letter, data in (("key", b"k", key), ("value", b"v", value)):
        in_header = frame_in_headers(part, headers)
        frame = data if in_header is None else in_header
        if frame and frame[0] < len(_FRAME_BYTES) and len(frame) >= _FRAME_BYTES[frame[0]]:
            yield (letter if in_header is None else letter.upper()) + frame[: _FRAME_BYTES[frame[0]]], data or b""


# Twin in C: schema_mentions in native/records/records.c
def read_mentions(batch: bytes | bytearray) -> Iterator[tuple[bytes, bytes]]:
    """As :func:`mentions_in_record`, for all records of a batch. Raises ProtocolError."""
    for record in read_records(bytes(batch)):
        yield from mentions_in_record(record.key, record.value, record.headers)


def unpack_records(batch: bytes | bytearray, header: BatchHeader) -> Data:
    """The uncompressed records of a batch. Raises ProtocolError."""
    data = memoryview(batch)[HEADER_BYTES:]
    blocks = decompress_lz4_blocks(data) if header.codec == Codec.LZ4 else None
    return blocks or decompress_view(header.codec, data, Budget())


def mentions_in_batch(batch: bytes | bytearray) -> set[tuple[bytes, bool]]:
    """The different mentions in a batch, each with :func:`may_be_long`. Raises ProtocolError."""
    if NATIVE is not None:
        header = BatchHeader.at(batch)
        if (found := NATIVE.schema_mentions(unpack_records(batch, header), header.record_count)) is not None:
            return found
    return {(mention, may_be_long(mention, data)) for mention, data in read_mentions(batch)}
