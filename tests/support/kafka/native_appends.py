"""Appends, to compare the C extension with Python."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import PartitionLog

if TYPE_CHECKING:
    from pathlib import Path


def state_of(log: PartitionLog) -> Any:
    """What the log holds, in memory and on the disk."""
    log.flush()
    producers = {
        key: (each.epoch, each.last_timestamp, each.transaction_start, each.batches) for key, each in log.producers
    }
    segments = [(each.base_offset, each.size, each.largest_timestamp, each.first_timestamp) for each in log.segments]
    files = {path.name: path.read_bytes() for path in log.directory.iterdir()}
    return log.end_offset, log.high_watermark, producers, segments, files


def append_all(directory: Path, config: LogConfig, batches: list[tuple[bytes, int]]) -> list[Any]:
    log = PartitionLog.open(directory, config, now_ms=0)
    results: list[Any] = []
    for each, epoch in batches:
        try:
            results.append(log.append(bytearray(each), leader_epoch=epoch, now_ms=5000))
        except AppendError as error:
            results.append((error.code, error.message))
    results.append(state_of(log))
    log.close()
    return results
