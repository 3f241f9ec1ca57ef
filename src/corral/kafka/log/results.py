"""What the calls of a log take and return."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from corral.kafka.log.files import OpenFile
from corral.system.native import shared_with_c


class Origin(enum.Enum):
    """The writer of a batch. Clients may not write control records, coordinators may."""

    CLIENT = enum.auto()
    COORDINATOR = enum.auto()


@shared_with_c("APPENDED")
class Appended(NamedTuple):
    """What became of a batch. For a duplicate the offsets are those of the first time."""

    first_offset: int
    last_offset: int
    append_time_ms: int
    """The time given to all records by the broker, or -1 if they keep the producer's."""
    is_duplicate: bool


class TimestampAndOffset(NamedTuple):
    timestamp: int
    offset: int
    leader_epoch: int


@shared_with_c("SLICE")
class Slice(NamedTuple):
    """Whole batches in a file, to be sent from there. Keep the slice until they are sent: then its file stays open."""

    file: OpenFile | None
    position: int
    size: int
    end_offset: int | None = None
    """The batches end before this offset. None if they reach as far as the reader has asked."""

    # Bypassed by C
    @property
    def descriptor(self) -> int:
        return self.file.descriptor if self.file is not None else -1


NOTHING: Final = Slice(None, 0, 0)
AWAITED: Final = Slice(None, 0, 0)
"""In place of records that are on their way from the remote log."""
