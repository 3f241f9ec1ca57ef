"""Unpacking LZ4 block by block gives what the reader of frames gives, or leaves the frame to that."""

import random

import cramjam
import pytest

from corral.kafka.records.compression import Codec, compress, decompress_lz4_blocks

TEXT = b"a few words " * 12_000
NOISE = random.Random(1).randbytes(140_000)


@pytest.mark.parametrize("data", [b"a", TEXT, NOISE, TEXT + NOISE + TEXT], ids=len)
def test_the_content_is_the_same(data):
    assert decompress_lz4_blocks(memoryview(compress(Codec.LZ4, data))) == data


def test_other_frames_are_left_to_the_library():
    frame = compress(Codec.LZ4, TEXT)
    damaged = frame[:7] + b"\x01\0\0\0\xff" + bytes(4)
    large = compress(Codec.LZ4, bytes(9 << 20))
    for other in (frame[:-1], frame[:-9], frame + b"\0", frame * 2, damaged, large, cramjam.lz4.compress(TEXT)):
        assert decompress_lz4_blocks(memoryview(bytes(other))) is None
