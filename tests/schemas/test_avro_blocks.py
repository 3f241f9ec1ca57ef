"""Avro container files with blocks of any size. fastavro writes them, and the limits are small."""

from __future__ import annotations

import bz2
import io
import random
import tracemalloc

import fastavro
import pytest

from corral.schemas import avro_blocks
from corral.schemas.files import AvroReader
from corral.schemas.framing import write_varint
from corral.schemas.kinds import SchemaError
from corral.system.input_files import TooLargeError

STREAMED = ["null", "deflate", "bzip2", "xz", "zstandard"]
CODECS = [*STREAMED, "snappy", "lz4"]
LIMIT = 1000
SYNC = b"0123456789abcdef"


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(avro_blocks, "_CHUNK_BYTES", 97)


def container(values, codec="null", block_bytes=1 << 30, schema="bytes") -> bytes:
    file = io.BytesIO()
    fastavro.writer(file, schema, values, codec, block_bytes, sync_marker=SYNC)
    return file.getvalue()


def block(count: int, data: bytes) -> bytes:
    return write_varint(count << 1) + write_varint(len(data) << 1) + data + SYNC


def values_of(content: bytes) -> list:
    return [value for _, value in AvroReader(io.BytesIO(content), LIMIT)]


@pytest.mark.parametrize("block_bytes", [LIMIT, 3 * LIMIT, 1 << 30])
@pytest.mark.parametrize("codec", CODECS)
def test_blocks_of_any_size_are_read(codec, block_bytes):
    rng = random.Random(1)
    # With its length, the largest value has exactly the size of the limit.
    values = [(rng.randbytes(20) * 50)[: rng.choice([0, 1, 70, 500, LIMIT - 2])] for _ in range(30)]
    records = list(AvroReader(io.BytesIO(container(values, codec, block_bytes)), LIMIT))
    assert records == [(write_varint(len(value) << 1) + value, value) for value in values]


@pytest.mark.parametrize("codec", CODECS)
def test_records_without_bytes_are_read(codec):
    assert values_of(container([None] * 3, codec, schema="null")) == [None] * 3


@pytest.mark.parametrize("codec", STREAMED)
def test_a_block_is_never_in_memory_as_a_whole(codec, monkeypatch):
    monkeypatch.setattr(avro_blocks, "_CHUNK_BYTES", 10_000)
    records = iter(AvroReader(io.BytesIO(container([bytes(10_000)] * 200, codec)), 20_000))
    tracemalloc.start()
    try:
        assert sum(1 for _ in records) == 200
        # The dictionary of xz has a fixed size.
        assert tracemalloc.get_traced_memory()[1] < 1_000_000 + (8 << 20 if codec == "xz" else 0)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("size", [LIMIT - 1, 50 * LIMIT])
@pytest.mark.parametrize("codec", CODECS)
def test_a_record_above_the_limit_is_refused_after_the_earlier_ones(codec, size):
    records = iter(AvroReader(io.BytesIO(container([b"a", bytes(size), b"b"], codec)), LIMIT))
    assert next(records)[1] == b"a"
    with pytest.raises(TooLargeError, match="a record is larger than the limit of 1000 bytes"):
        next(records)


@pytest.mark.parametrize("count", [1, 11, 100])
@pytest.mark.parametrize("codec", CODECS)
def test_a_block_with_more_records_than_its_count_is_refused(codec, count):
    header, content = container([], codec), container([bytes(100)] * count, codec)
    stored = content[len(header + write_varint(count << 1)) :]
    with pytest.raises(SchemaError, match="a block has more records than its count says"):
        values_of(header + write_varint(count - 1 << 1) + stored)


@pytest.mark.parametrize("count", [0, 1, 2 * LIMIT])
def test_the_rest_of_a_failed_write_is_skipped(count):
    """fastavro leaves the first fields of a record in the block if it cannot encode a later one."""
    fields = [{"name": "number", "type": "long"}, {"name": "text", "type": "string"}]
    header = container([], schema={"type": "record", "name": "Row", "fields": fields})
    content = header + block(count, b"\2\2a" * count + b"\4") + block(1, b"\2\2a")
    assert values_of(content) == [{"number": 1, "text": "a"}] * (count + 1)


def test_a_large_count_of_records_without_bytes_is_read_lazily():
    records = iter(AvroReader(io.BytesIO(container([], schema="null") + block(1_000_000, b"")), LIMIT))
    assert next(records) == (b"", None)


@pytest.mark.parametrize("count", [0, 1])
def test_data_after_the_records_of_a_block_has_the_same_limit(count):
    with pytest.raises(TooLargeError, match="the data after the last record of a block"):
        next(iter(AvroReader(io.BytesIO(container([]) + block(count, bytes(3 * LIMIT))), LIMIT)))


def test_a_block_may_have_several_compressed_streams():
    assert values_of(container([], "bzip2") + block(2, bz2.compress(b"\2a") + bz2.compress(b"\2b"))) == [b"a", b"b"]


@pytest.mark.parametrize("codec", ["snappy", "lz4"])
def test_a_block_that_cannot_be_streamed_has_a_limit(codec, monkeypatch):
    monkeypatch.setattr(avro_blocks, "WHOLE_BLOCK_BYTES_MAX", 4096)
    assert len(values_of(container([b""] * 4096, codec))) == 4096
    with pytest.raises(SchemaError, match=f"a block of {codec} is larger than the limit of 4 KiB; write the file"):
        values_of(container([b""] * 4097, codec))


@pytest.mark.parametrize("codec", CODECS)
def test_a_file_that_ends_within_its_header_or_a_block_is_refused(codec):
    header_bytes = len(container([], codec))
    content = container([b"%d" % (number % 7) * 30 for number in range(100)], codec)
    for size in {*range(header_bytes + 5), *range(0, len(content), 41), *range(len(content) - 25, len(content))}:
        if size != header_bytes:
            with pytest.raises(SchemaError, match="truncated" if size > header_bytes else "not an Avro container"):
                values_of(content[:size])


@pytest.mark.parametrize("codec", CODECS)
def test_a_wrong_sync_marker_is_found(codec):
    with pytest.raises(SchemaError, match="sync marker"):
        next(iter(AvroReader(io.BytesIO(container([b"a", b"b"], codec)[:-1] + b"?"), LIMIT)))
    with pytest.raises(SchemaError, match="sync marker"):
        values_of(container([bytes(100)] * 100, codec)[:-1] + b"?")


@pytest.mark.parametrize(
    ("codec", "rest", "message"),
    [
        *((codec, block(1, b"\x07" + b"\xff" * 20), "") for codec in CODECS if codec != "null"),
        ("null", block(2, b"\2a"), ""),
        ("null", b"\1" + block(1, b"\2a")[1:], "negative"),
        ("null", b"\xff" * 20, "more than 64 bits"),
        ("snappy", block(1, write_varint(1 << 30) + bytes(10)), "states a size"),
        ("lz4", block(1, b"\x09\0\0\0\x20\2a"), "shorter than it states"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_damaged_block_is_refused(codec, rest, message):
    with pytest.raises(SchemaError, match=f"the Avro file is truncated or cannot be read: .*{message}"):
        values_of(container([], codec) + rest)


def test_an_unknown_codec_is_named():
    with pytest.raises(SchemaError, match="codec: lzop"):
        values_of(container([b"a"]).replace(b"null", b"lzop"))
