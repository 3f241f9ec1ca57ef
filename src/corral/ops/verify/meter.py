"""Counts what a comparison has read, and limits its rate."""

from __future__ import annotations

from typing import Final

from corral.kafka.copying.pace import Pace

_REQUEST_BYTES_MAX: Final = 2 << 20
_REQUEST_BYTES_MIN: Final = 16 << 10


class Meter:
    """The progress of one run. ``bytes_per_s`` is for all servers together; None: no limit."""

    def __init__(self, bytes_per_s: int | None = None) -> None:
        self.bytes = 0
        self.partitions = 0
        self.partitions_done = 0
        self.znodes = 0
        share = _REQUEST_BYTES_MAX if bytes_per_s is None else bytes_per_s // 16
        self.request_bytes = min(max(share, _REQUEST_BYTES_MIN), _REQUEST_BYTES_MAX)
        """How much to request at once. All requests in flight together take about a second of the limit."""
        self._pace = Pace(bytes_per_s)

    async def spend(self, size: int) -> None:
        """Count received bytes, and wait until they fit into the limit."""
        self.bytes += size
        await self._pace.spend(size)
