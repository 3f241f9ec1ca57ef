"""Finding out what a log knows of its producers: from the newest snapshot and the batches after it.

A snapshot names only the last batch of each producer. So a producer that sends several at once may send one again that
only the log still knows.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from itertools import islice, zip_longest
from pathlib import Path
from typing import Final

from corral.kafka.log.files import PRODUCER_SNAPSHOT, TRANSACTION_INDEX, file_name
from corral.kafka.log.producer_state import snapshot as producer_snapshot
from corral.kafka.log.producer_state import transaction_index
from corral.kafka.log.producer_state.producers import (
    KEPT_BATCHES,
    SEQUENCES,
    Producer,
    Producers,
    WrittenBatch,
    read_marker,
)
from corral.kafka.log.segment import Segment
from corral.kafka.records.batch import BatchHeader
from corral.system.disk.filesystem import FileSystem, remove_if_present, replace_file
from corral.system.errors import DiskError, StorageError
from corral.system.native import NATIVE

log = logging.getLogger(__name__)

_WINDOW_BYTES: Final = 64 << 10
"""How much of a log is searched at a time, from its end to its beginning."""
_SEARCHED_BATCHES: Final = 10_000
"""How many of the newest batches are searched for one that a producer has sent again. It takes about 20 ms."""
_REPLAYED_AT_ONCE: Final = 1000
"""After this many batches in Python, the C extension gets another chance."""


def find_snapshots(directory: Path) -> list[int]:
    """The offsets at which snapshots were taken."""
    return sorted(int(path.stem) for path in directory.glob(f"*{PRODUCER_SNAPSHOT}") if path.stem.isdecimal())


def load_producers(
    directory: Path,
    segments: Sequence[Segment],
    snapshots: Sequence[int],
    end: int,
    filesystem: FileSystem,
    checked: Sequence[Segment] = (),
) -> Producers:
    """The producers at the end of the log. Snapshots that are damaged or not needed any more are removed.

    The transaction indexes of the ``checked`` segments are made again. Raises StorageError.
    """
    offset = segments[0].base_offset
    producers = Producers()
    limit = checked[0].base_offset if checked else end
    # Needed are the newest one, and those at the start of a segment, should the log be cut there. After a crash, one in
    # the part that was checked may be older than the records before it.
    needed = {segment.base_offset for segment in segments if segment.base_offset <= limit} | {
        max((each for each in snapshots if each <= limit), default=limit)
    }
    for taken_at in sorted(snapshots, reverse=True):
        path = directory / file_name(taken_at, PRODUCER_SNAPSHOT)
        if taken_at not in needed:
            remove_if_present(path, filesystem)
        elif taken_at <= limit:
            try:
                producers = producer_snapshot.read(path)
            except DiskError:
                raise
            except StorageError as error:
                log.warning("%s; using an older one", error)
                remove_if_present(path, filesystem)
            else:
                offset = taken_at
                limit = -1
    for segment in checked:
        if segment.has_aborted:
            remove_if_present(segment.path(TRANSACTION_INDEX), filesystem)
            segment.note_aborts(transaction_index.EMPTY)
    replayed = from_offset(segments, offset)
    for segment, following in zip_longest(replayed, replayed[1:]):
        _replay(segment, producers, offset, is_checked=segment in checked)
        if following is not None and segment.find(following.base_offset - 1) is not None:
            # As after a roll: a truncation replays from here, and a start learns where the segment has ended.
            path = directory / file_name(following.base_offset, PRODUCER_SNAPSHOT)
            replace_file(path, producer_snapshot.encode(producers), filesystem, sync=False)
    return producers


def producers_after(segment: Segment) -> Producers | None:
    """The producers at the end of a segment; None without the snapshot of its start. It changes no file."""
    path = segment.path(PRODUCER_SNAPSHOT)
    try:
        producers = producer_snapshot.read(path) if segment.base_offset else Producers()
        _replay(segment, producers, segment.base_offset, is_checked=False)
    except (StorageError, OSError):
        return None
    finally:
        segment.release()
    return producers


def remove_snapshots_after(directory: Path, offset: int, filesystem: FileSystem) -> None:
    """Remove the snapshots that know of records which were cut. Raises OSError."""
    for taken_at in sorted(find_snapshots(directory)):
        if taken_at > offset:
            remove_if_present(directory / file_name(taken_at, PRODUCER_SNAPSHOT), filesystem)


def _replay(segment: Segment, producers: Producers, offset: int, *, is_checked: bool) -> None:
    for entries in replay_batches(segment, producers, offset):
        if entries and is_checked:
            segment.append_aborts(entries)


def replay_batches(segment: Segment, producers: Producers, offset: int) -> Iterator[bytes]:
    """Note the batches from an offset on, and yield their entries of the transaction index. Raises StorageError."""
    found = segment.find(offset)
    position = found[0] if found else segment.size
    while position < segment.size:
        start, entries = position, b""
        if NATIVE is not None:
            descriptor = segment.file().descriptor
            position, entries = NATIVE.replay_producers(producers, Producer, descriptor, start, segment.size)
        if position == start:
            position, entries = _replay_in_python(segment, producers, start)
        yield entries


# Twin in C: replay_producers in native/broker/producer_replay.c
def _replay_in_python(segment: Segment, producers: Producers, start: int) -> tuple[int, bytes]:
    """Replay some batches. Returns the position after them, and their entries of the transaction index."""
    entries = bytearray()
    end = segment.size
    for position, header in islice(segment.headers(start), _REPLAYED_AT_ONCE):
        end = position + header.size
        if header.producer_id < 0:
            continue
        if not header.is_control:
            producers.written(header, header.base_offset, header.last_offset)
            continue
        marker = read_marker(segment.read(position, header.size))
        ended = producers.ended(header, marker, header.base_offset) if marker else None
        if ended is not None and ended.is_aborted:
            entries += transaction_index.encode(producers.aborted(ended))
    return end, bytes(entries)


def from_offset(segments: Sequence[Segment], offset: int) -> Sequence[Segment]:
    """The segment that an offset belongs to, and all later ones."""
    first = 0
    for index, segment in enumerate(segments):
        if segment.base_offset <= offset:
            first = index
    return segments[first:]


def find_written(segments: Sequence[Segment], producer: Producer, header: BatchHeader) -> WrittenBatch | None:
    """The batch that another one repeats, if it is older than those that are remembered of its producer.

    Raises StorageError.
    """
    batches = producer.batches
    if header.producer_epoch != producer.epoch or not 0 < len(batches) < KEPT_BATCHES:
        return None
    oldest = batches[0]
    if not 0 < (oldest.first_sequence - header.base_sequence) % SEQUENCES < SEQUENCES // 2:
        return None
    searched = 0
    for segment in reversed(segments):
        found = segment.find(oldest.first_offset) if segment.base_offset <= oldest.first_offset else (0, 0, 0)
        end = found[0] if found else segment.size
        while end > 0:
            indexed = segment.offset_index.count_until(end - _WINDOW_BYTES, column=1)
            start = segment.offset_index.get(indexed - 1)[1] if indexed else 0
            for position, each in segment.headers(start):
                if position >= end:
                    break
                searched += 1
                if (
                    each.producer_id == header.producer_id
                    and each.base_sequence == header.base_sequence
                    and each.last_offset_delta == header.last_offset_delta
                    and each.producer_epoch == header.producer_epoch
                    and not each.is_control
                ):
                    last_sequence = (each.base_sequence + each.last_offset_delta) % SEQUENCES
                    return WrittenBatch(
                        each.base_sequence, last_sequence, each.base_offset, each.last_offset, each.max_timestamp
                    )
            if searched > _SEARCHED_BATCHES:
                return None
            end = start
    return None
