"""Unpacks the usual LZ4 frame block by block, which takes far less time than the library's reader of frames."""

from __future__ import annotations

from typing import Final

_HEADER: Final = bytes.fromhex("04224d18604082")
"""Independent blocks of 64 KiB without checksums, as Java's client and librdkafka write them."""
_BLOCK_BYTES: Final = 64 << 10
_BLOCKS_MAX: Final = 128
"""Each gets room for its largest size, however small it is."""
_NOT_COMPRESSED: Final = 0x8000_0000


def unpack_lz4(frame: memoryview) -> memoryview | None:
    """The content. None if the frame is of another kind, very large or damaged."""
    import cramjam

    if frame[: len(_HEADER)] != _HEADER:
        return None
    blocks: list[tuple[memoryview, int]] = []
    position = len(_HEADER)
    while (word := int.from_bytes(frame[position : position + 4], "little")) and len(blocks) < _BLOCKS_MAX:
        start, size = position + 4, word & ~_NOT_COMPRESSED
        if not 0 < size <= _BLOCK_BYTES:
            return None
        position = start + size
        blocks.append((frame[start:position], word & _NOT_COMPRESSED))
    if word or position + 4 != len(frame):
        return None
    plain, end = memoryview(bytearray(len(blocks) * _BLOCK_BYTES)), 0
    for block, is_plain in blocks:
        if is_plain:
            plain[end : end + len(block)] = block
            end += len(block)
            continue
        try:
            end += cramjam.lz4.decompress_block_into(block, plain[end : end + _BLOCK_BYTES], output_len=_BLOCK_BYTES)
        except cramjam.DecompressionError:
            return None
    return plain[:end]
