"""When a closed segment is due for the store: ``remote.copy.lag.ms`` and ``remote.copy.lag.bytes``."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from corral.kafka.log.config import LogConfig


def is_due(config: LogConfig, age_ms: int, newer_bytes: int) -> bool:
    """Either limit is enough. ``age_ms`` is that of the segment's newest record.

    The local retention is the limit for a lag of -1, and for a larger lag: only a copied segment can be deleted.
    """
    for lag, retention, reached in (
        (config.remote_copy_lag_ms, config.retention_ms_of_files, age_ms),
        (config.remote_copy_lag_bytes, config.retention_bytes_of_files, newer_bytes),
    ):
        if any(limit == 0 or 0 < limit <= reached for limit in (lag, retention)):
            return True
    return False
