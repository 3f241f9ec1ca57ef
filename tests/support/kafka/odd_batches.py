"""Record batches that ordinary builders do not make: with wrong headers, malformed records and unusual framing."""

import struct
from typing import Final

import lz4.frame

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import (
    CONTROL,
    HAS_DELETE_HORIZON,
    LOG_APPEND_TIME,
    BatchHeader,
    pack_batch,
    write_varint,
)
from corral.kafka.records.compression import Codec, compress

NOW_MS: Final = 1_700_000_000_000


def varint(value: int) -> bytes:
    out = bytearray()
    write_varint(out, value)
    return bytes(out)


def framed(*fields: bytes) -> bytes:
    """A record of encoded fields: timestamp delta, offset delta, key, value, headers."""
    body = b"\0" + b"".join(fields)
    return varint(len(body)) + body


def sized(content: bytes | None) -> bytes:
    return varint(-1) if content is None else varint(len(content)) + content


def record(offset_delta: int, timestamp_delta: int = 0, key: bytes | None = b"k", value: bytes | None = b"v") -> bytes:
    return framed(varint(timestamp_delta), varint(offset_delta), sized(key), sized(value), varint(0))


def packed(*records: bytes, codec: Codec = Codec.NONE, body: bytes | None = None, **fields: int) -> bytes:
    """A batch with a valid checksum. By default its header is Sarama's: -1 as the largest timestamp."""
    header = BatchHeader(0, 0, -1, 2, 0, codec, len(records) - 1, NOW_MS, -1, -1, -1, -1, len(records))
    return bytes(pack_batch(header._replace(**fields), compress(codec, b"".join(records)) if body is None else body))


def with_header(batch: bytes, **fields: int) -> bytes:
    return bytes(pack_batch(BatchHeader.at(batch)._replace(**fields), batch[61:]))


def _lz4(data: bytes, **options: bool) -> bytes:
    return packed(_ONE, codec=Codec.LZ4, body=lz4.frame.compress(data, **options))


_ONE: Final = record(0)
_LARGE: Final = record(0, value=b"ab" * 50_000)
_THREE: Final = (record(0, 5), record(1, 9), record(2, -3))
_NINETEEN: Final = [record(index) for index in range(19)]
_START: Final = (varint(0), varint(0), sized(b"k"), sized(b"v"))
_OK, _INVALID, _CORRUPT = ErrorCode.NONE, ErrorCode.INVALID_RECORD, ErrorCode.CORRUPT_MESSAGE

CASES: Final[dict[str, tuple[bytes, ErrorCode]]] = {
    **{f"no largest timestamp, {codec.name}": (packed(*_THREE, codec=codec), _OK) for codec in Codec},
    "largest timestamp too small": (packed(*_THREE, max_timestamp=NOW_MS + 5), _OK),
    "largest timestamp too large": (packed(*_THREE, codec=Codec.GZIP, max_timestamp=2**62), _OK),
    "no timestamps": (packed(_ONE, base_timestamp=-1, max_timestamp=NOW_MS), _OK),
    "negative timestamp": (packed(_ONE, base_timestamp=-7, max_timestamp=-7), _OK),
    "timestamp overflows": (packed(record(0, 2), base_timestamp=2**63 - 1), _INVALID),
    "repeated offsets": (packed(_ONE, _ONE), _OK),
    "offsets beyond the batch, compressed": (packed(record(5), record(900), codec=Codec.ZSTD), _OK),
    "delete horizon": (packed(_ONE, attributes=HAS_DELETE_HORIZON), _OK),
    "timestamp type": (packed(_ONE, attributes=LOG_APPEND_TIME), ErrorCode.INVALID_TIMESTAMP),
    "control": (packed(_ONE, attributes=CONTROL), _INVALID),
    "base offset": (packed(_ONE, base_offset=3), _INVALID),
    "no records": (packed(), _INVALID),
    "fewer records than counted": (packed(_ONE, record_count=2, last_offset_delta=1), _INVALID),
    "more records than counted": (packed(*_THREE, record_count=2, last_offset_delta=1), _INVALID),
    "count and offsets differ": (packed(*_THREE, last_offset_delta=5), _INVALID),
    "no sequence": (packed(_ONE, producer_id=77, producer_epoch=0), _INVALID),
    "negative epoch": (
        packed(_ONE, producer_id=78, producer_epoch=-2, base_sequence=0),
        ErrorCode.INVALID_PRODUCER_EPOCH,
    ),
    "last value too long": (packed(*_NINETEEN, framed(varint(0), varint(19), sized(b"k"), b"\x08v\0")), _INVALID),
    "record too long": (packed(framed(*_START, varint(0), b"x")), _INVALID),
    "negative record length": (packed(varint(-2) + _ONE[1:]), _INVALID),
    "key length below -1": (packed(framed(varint(0), varint(0), varint(-5), sized(b"v"), varint(0))), _OK),
    "padded number": (packed(framed(varint(0), b"\x80\x80\x80\x80\0", *_START[2:], varint(0))), _OK),
    "number of six bytes": (packed(framed(varint(0), b"\x80\x80\x80\x80\x80\0", *_START[2:], varint(0))), _INVALID),
    "negative header count": (packed(framed(*_START, varint(-1))), _INVALID),
    "huge header count": (packed(framed(*_START, varint(2**31 - 1))), _INVALID),
    "header without a name": (packed(framed(*_START, varint(1), sized(None), sized(b"v"))), _INVALID),
    "header name not UTF-8": (packed(framed(*_START, varint(1), sized(b"\xff"), sized(None))), _OK),
    "malformed inside gzip": (packed(framed(*_START, varint(-1)), codec=Codec.GZIP), _INVALID),
    "unknown codec": (packed(_ONE, attributes=5), _INVALID),
    "not gzip": (packed(_ONE, attributes=Codec.GZIP), _INVALID),
    "truncated zstd": (packed(_ONE, codec=Codec.ZSTD, body=compress(Codec.ZSTD, _ONE)[:-2]), _INVALID),
    "two gzip members": (
        packed(_ONE, codec=Codec.GZIP, body=compress(Codec.GZIP, _ONE[:3]) + compress(Codec.GZIP, _ONE[3:])),
        _OK,
    ),
    "lz4 with all options": (_lz4(_LARGE, block_linked=False, block_checksum=True, content_checksum=True), _OK),
    "lz4 with linked blocks": (_lz4(_LARGE, block_linked=True), _INVALID),
    "two lz4 frames": (
        packed(_ONE, codec=Codec.LZ4, body=compress(Codec.LZ4, _ONE[:3]) + compress(Codec.LZ4, _ONE[3:])),
        _INVALID,
    ),
    "wrong checksum": (packed(_ONE)[:-1] + b"\1", _CORRUPT),
    "impossible length": (packed(_ONE)[:8] + struct.pack(">i", 3) + packed(_ONE)[12:], _CORRUPT),
}
"""Batches, each with the response of a topic with default settings."""
