"""Damage in a segment is found, and replaced only by batches that fit."""

import pytest

from corral.kafka.log.files import OpenFile
from corral.kafka.log.recovery.scrubbing import Extent, replacement_size, skip_intact
from corral.kafka.records.batch import BatchHeader, Record, build_batch
from corral.system.disk.filesystem import REAL

BATCH = build_batch([Record(0, 0, None, b"a")])


def batch(offset):
    return offset.to_bytes(8) + BATCH[8:12] + bytes(4) + BATCH[16:]


def scrub(path, data, end_offset, other_offsets):
    """The position of the damage, and how many bytes of the other replica replace it."""
    path.write_bytes(data)
    file, extent = OpenFile(REAL, path), Extent(0, 0, len(data), end_offset, 0)
    while extent.size and (rest := skip_intact(file, extent)) != extent:
        extent = rest
    other = [BatchHeader.at(batch(offset)) for offset in other_offsets if offset >= extent.offset]
    return extent.position, replacement_size(file, extent, other)


@pytest.mark.parametrize("damaged", [0, 2, 5])
def test_a_flipped_bit_in_any_byte_is_found(tmp_path, damaged):
    start = damaged * len(BATCH)
    for position in range(start, start + len(BATCH)):
        data = bytearray(b"".join(map(batch, range(6))))
        data[position] ^= 1
        assert scrub(tmp_path / str(position), data, 6, range(6)) == (start, len(BATCH)), position


@pytest.mark.parametrize(
    ("other_offsets", "replaced"), [((0, 4, 5, 8), 2), ((0, 2, 4, 5, 8), 0), ((0, 5, 8), 0), ((0, 4, 5), 0)]
)
def test_only_a_replica_that_was_compacted_alike_fills_a_lost_sector(tmp_path, other_offsets, replaced):
    data = batch(0) + bytes(2 * len(BATCH)) + batch(8)
    assert scrub(tmp_path / "log", data, 9, other_offsets) == (len(BATCH), replaced * len(BATCH))
