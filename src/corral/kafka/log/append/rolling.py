"""When a log begins a new segment."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random

    from corral.kafka.log.config import LogConfig
    from corral.kafka.log.segment import Segment

_MAX_RELATIVE_OFFSET: Final = 2**31 - 1


# Bypassed by C
def is_roll_due(
    segment: Segment, config: LogConfig, age_max_ms: int, size: int, timestamp: int, last_offset: int, now_ms: int
) -> bool:
    """Whether a batch of ``size`` bytes needs another segment than the active one."""
    if segment.size + size > config.segment_bytes:
        return True
    if last_offset - segment.base_offset > _MAX_RELATIVE_OFFSET:
        return True
    if not segment.size:
        return False
    begun = segment.first_timestamp
    age = timestamp - begun if begun is not None and begun >= 0 else now_ms - segment.created_ms
    return (
        age > age_max_ms
        or (segment.offset_index.count + 1) * 8 > config.segment_index_bytes
        or (segment.time_index.count + 2) * 12 > config.segment_index_bytes
    )


def draw_roll_age(config: LogConfig, random: Random) -> int:
    """How old the active segment may get. Segments that begin together do not all end together."""
    limit = min(config.segment_jitter_ms, config.segment_ms)
    jitter_ms = random.randrange(limit) if limit else 0
    # Only closed segments are compacted.
    longest = min(config.segment_ms, config.max_compaction_lag_ms) if config.is_compacted else config.segment_ms
    return longest - jitter_ms
