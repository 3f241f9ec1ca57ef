"""Segments with wrong largest timestamps, as d506e1c wrote them."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.partition_log import LastStop, Origin, PartitionLog
from corral.kafka.log.recovery import checked_times
from tests.support.kafka.odd_batches import NOW_MS

HOUR_MS = 3_600_000
CONFIG = LogConfig(retention_ms=HOUR_MS, index_interval_bytes=100)


def reopen(directory: Path, config: LogConfig = CONFIG, *, is_clean: bool = True, **context: Any) -> PartitionLog:
    last_stop = LastStop(is_clean=is_clean)
    log = PartitionLog.open(directory, config, now_ms=NOW_MS, last_stop=last_stop, context=LogContext(**context))
    log.advance_high_watermark(log.end_offset)
    return log


def write_unchecked(directory: Path, *segments: list[bytes]) -> None:
    """The files of an earlier version: batches as they came, indexes from their headers, nothing about checks."""
    log = reopen(directory, replace(CONFIG, segment_ms=2**63 - 1))
    for segment in segments:
        log.roll(NOW_MS)
        for each in segment:
            log.append(each, leader_epoch=0, now_ms=NOW_MS, origin=Origin.COORDINATOR)
    log.close()
    (directory / checked_times.FILE).unlink()
