"""Record batches: bytes made by Kafka's classes, every codec, and any garbage."""

import contextlib
import random

import pytest

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import (
    CONTROL,
    HEADER_BYTES,
    TRANSACTIONAL,
    BatchHeader,
    Record,
    build_batch,
    checksum,
    read_records,
    scan_records,
)
from corral.kafka.records.compression import Codec, compress, decompress

BATCH = bytes.fromhex(
    "0000000000000000 00000046 00000000 02 e7f6ad24 0000 00000001 0000018bcfe56800 0000018bcfe56805"
    "ffffffffffffffff ffff ffffffff 00000002 18 00 00 00 02 6b 02 76 02 02 68 02 31 0e 00 0a 02 01 02 77 00"
)
RECORDS = [
    Record(0, 1_700_000_000_000, b"k", b"v", (("h", b"1"),)),
    Record(1, 1_700_000_000_005, None, b"w"),
]
MARKER = bytes.fromhex(
    "000000000000000a 00000042 00000003 02 e3e27681 0030 00000000 0000018bcfe56800 0000018bcfe56800"
    "0000000000000fa0 0002 ffffffff 00000001 20 00 00 00 08 00000001 0c 0000 00000007 00"
)


def test_a_batch_has_the_bytes_of_kafkas() -> None:
    assert build_batch(RECORDS, leader_epoch=0) == BATCH
    assert list(read_records(BATCH)) == RECORDS
    assert checksum(BATCH) == BatchHeader.at(BATCH).crc


def test_a_commit_marker_has_the_bytes_of_kafkas() -> None:
    record = Record(10, 1_700_000_000_000, bytes.fromhex("00000001"), bytes.fromhex("000000000007"))
    attributes = TRANSACTIONAL | CONTROL
    built = build_batch([record], leader_epoch=3, attributes=attributes, producer_id=4000, producer_epoch=2)
    assert built == MARKER


@pytest.mark.parametrize("codec", Codec)
def test_every_codec_comes_back(codec: Codec) -> None:
    records = [Record(n, 1000 + n, b"key %d" % n, b"value" * n) for n in range(500)]
    batch = build_batch(records, codec=codec, producer_id=5, producer_epoch=1, base_sequence=7)
    assert list(read_records(batch)) == records
    assert list(read_records(memoryview(batch))) == records
    assert BatchHeader.at(batch).codec == codec


def test_snappy_without_blocks_is_read() -> None:
    cramjam = pytest.importorskip("cramjam")
    assert decompress(Codec.SNAPPY, bytes(cramjam.snappy.compress_raw(b"text" * 9))) == b"text" * 9


@pytest.mark.parametrize("codec", Codec)
def test_garbage_raises_nothing_but_protocol_errors(codec: Codec) -> None:
    chance = random.Random(codec)
    whole = build_batch([Record(n, n, b"k" * n, b"v", (("h", None),)) for n in range(20)], codec=codec)
    for _ in range(300):
        broken = bytearray(whole[: chance.randrange(len(whole) + 1)])
        for _ in range(chance.randrange(1, 4)):
            if broken:
                broken[chance.randrange(len(broken))] = chance.randrange(256)
        with contextlib.suppress(ProtocolError):
            list(read_records(bytes(broken)))


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD])
def test_records_that_expand_without_end_are_refused(codec: Codec) -> None:
    bomb = compress(codec, bytes(5_000_000))
    assert len(decompress(codec, bomb, 5_000_000)) == 5_000_000
    with pytest.raises(ProtocolError, match="more than 4999999 bytes"):
        decompress(codec, bomb, 4_999_999)


@pytest.mark.parametrize("level", [None, 1, 9])
def test_lz4_has_the_only_frames_that_java_reads(level: int | None) -> None:
    """Independent blocks of at most 64 KiB, without checksums."""
    data = random.Random(0).randbytes(70_000) + bytes(100_000)
    framed = compress(Codec.LZ4, data, level)
    assert framed.startswith(bytes.fromhex("04224d18604082"))
    assert decompress(Codec.LZ4, framed) == data


def test_records_with_several_headers_come_back() -> None:
    records = [Record(0, 5, b"k", b"v", (("a", b"1"), ("b", None), ("a", b"")))]
    assert list(read_records(build_batch(records))) == records


def test_a_scan_finds_what_reading_finds() -> None:
    records = [Record(3 * n, 900 * n, None if n % 3 else b"k" * n, None if n % 4 else b"v" * n) for n in range(90)]
    batch = build_batch(records)
    found = list(scan_records(batch[HEADER_BYTES:], len(records)))
    assert [(each.offset_delta, each.key, each.has_value) for each in found] == [
        (record.offset, record.key, record.value is not None) for record in records
    ]
    assert found[-1].end == len(batch) - HEADER_BYTES
