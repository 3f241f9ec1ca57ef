"""Compacts a log, and reads its batches."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from corral.kafka.log.cleaner.cleaner import Cleaning, find_candidate
from corral.kafka.log.config import LogConfig
from corral.kafka.log.partition_log import LastStop, PartitionLog
from corral.kafka.records.batch import BatchHeader, Record, read_records

COMPACT = frozenset({"compact"})


def opened(directory: Path, **settings: Any) -> PartitionLog:
    config = LogConfig(**{"cleanup_policy": COMPACT, "segment_bytes": 1000, "delete_retention_ms": 100, **settings})
    return PartitionLog.open(directory / "t-0", config, now_ms=0, last_stop=LastStop(is_clean=True))


def in_place(log: PartitionLog, job: Callable[[], None], done: Callable[[bool], None]) -> None:
    """Do at once what a thread does in a broker."""
    job()
    done(True)


def compact(log: PartitionLog, now_ms: int = 0, memory_bytes: int = 1 << 20) -> None:
    """Compact all that is written, as far as memory allows."""
    log.roll(0)
    log.flush()
    log.advance_high_watermark(log.end_offset)
    log.config = LogConfig(
        **{**{name: getattr(log.config, name) for name in log.config.__slots__}, "min_cleanable_dirty_ratio": 0.0}
    )
    candidate = find_candidate(log, now_ms)
    if candidate is not None:
        ended: list[bool] = []
        Cleaning(candidate, in_place, ended.append, now_ms, memory_bytes).start()
        assert ended == [True]


def batches(log: PartitionLog) -> list[tuple[BatchHeader, list[Record]]]:
    found = []
    for segment in log.segments:
        for position, header in segment.headers():
            data = segment.read(position, header.size)
            found.append((header, list(read_records(data))))
    return found
