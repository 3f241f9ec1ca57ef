"""Limits how often a consumer without a fetch session is served.

librdkafka names all its partitions in each Fetch, and sends the next one at once. On a busy topic, both sides would
spend their time on partitions that have nothing new. After a short pause, one response brings the same records.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from corral.kafka.server.fetch.reader import FetchReader

PARTITIONS_PER_MS: Final = 32
"""The pause is 1 ms for each 32 partitions. Reading 32 idle partitions takes about 0.05 ms."""
_PAUSE_MAX_MS: Final = 5
_SMALL_RESPONSE_BYTES: Final = 64 << 10


def pause_ms(reader: FetchReader) -> int:
    """How long the next Fetch of a connection waits after this response.

    Not at all for a consumer that catches up, or that gets records of one partition, such as an awaited reply.
    """
    if reader.size > _SMALL_RESPONSE_BYTES or reader.size > reader.left:
        return 0
    busy = [(size, position.wanted.bytes_max) for position, result in reader.results if (size := result.records.size)]
    # A partition that fills more than half of its limit may have further batches that did not fit.
    if len(busy) < 2 or any(2 * size > bytes_max for size, bytes_max in busy):
        return 0
    return min(len(reader.results) // PARTITIONS_PER_MS, _PAUSE_MAX_MS)
