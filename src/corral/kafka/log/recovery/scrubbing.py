"""Finds damaged batches in a segment that is in use, and the bytes of another replica that can replace them.

The functions read the disk, so they run in a thread. They raise OSError.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.log.segment import NO_TIMESTAMP, read_headers
from corral.kafka.records.batch import CRC_START
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from corral.kafka.log.files import OpenFile
    from corral.kafka.records.batch import BatchHeader

_STEP_BYTES: Final = 4 << 20


class Extent(NamedTuple):
    """The batches of a segment that are still to be checked."""

    position: int
    offset: int
    """The offset after the batch before ``position``."""
    end_position: int
    end_offset: int
    leader_epoch: int
    """No batch has a higher one. The checksum covers neither the epoch nor the offset of a batch."""

    @property
    def size(self) -> int:
        return self.end_position - self.position


def skip_intact(file: OpenFile, extent: Extent) -> Extent:
    """The rest after some megabytes of intact batches. It is the same extent if its first batch is damaged."""
    limit = min(extent.position + _STEP_BYTES, extent.end_position)
    if NATIVE is not None:
        end = NATIVE.skip_leader_epoch(file.descriptor, extent.position, limit, extent.leader_epoch)
        position, offset, *_ = NATIVE.index_batches(
            *(file.descriptor, extent.position, end, extent.offset, extent.offset, extent.end_offset),
            *(_STEP_BYTES, 0, (NO_TIMESTAMP, 0), NO_TIMESTAMP),
        )
        rest = extent._replace(position=position, offset=offset)
        if rest != extent and (not rest.size or _first_intact(file, rest) is not None):
            return rest
    rest = extent
    for start, header in _intact(file, extent):
        following = extent._replace(position=start + header.size, offset=header.last_offset + 1)
        # An offset that is too high shows only when the next batch overlaps it.
        if header.base_offset > rest.offset and _overlaps(file, following):
            break
        rest = following
        if rest.position >= limit:
            break
    return rest


def replacement_size(file: OpenFile, extent: Extent, batches: Sequence[BatchHeader]) -> int:
    """How many bytes of another replica's batches replace the damage at the start of an extent; 0 if they do not fit.

    They must fill exactly the bytes and the offsets up to the next intact batch. So a replica that was compacted
    differently cannot bring back an old record in the place of a current one.
    """
    size = 0
    for index, header in enumerate(batches):
        size += header.size
        rest = extent._replace(position=extent.position + size, offset=header.last_offset + 1)
        if rest.size < 0 or rest.offset > rest.end_offset:
            break
        own = _first_intact(file, rest)
        if own is None and rest.size:
            continue
        covered = batches[index + 1].base_offset if index + 1 < len(batches) else rest.offset
        if covered >= (rest.end_offset if own is None else own.base_offset):
            return size
    return 0


def _overlaps(file: OpenFile, extent: Extent) -> bool:
    header = _first_intact(file, extent._replace(offset=0))
    return header is not None and header.base_offset < extent.offset


def _first_intact(file: OpenFile, extent: Extent) -> BatchHeader | None:
    return next((header for _, header in _intact(file, extent)), None)


# Bypassed by C
def _intact(file: OpenFile, extent: Extent) -> Iterator[tuple[int, BatchHeader]]:
    """The batches up to the first damaged one, with their positions."""
    offset = extent.offset
    try:
        for position, header in read_headers(file, extent.position, extent.end_position):
            if (
                not offset <= header.base_offset <= header.last_offset < extent.end_offset
                or header.leader_epoch > extent.leader_epoch
                or file.checksum(position + CRC_START, position + header.size) != header.crc
            ):
                return
            offset = header.last_offset + 1
            yield position, header
    except StorageError:
        return
