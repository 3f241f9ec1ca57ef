"""Samples a source in the background, so that a chart has a past when its page is opened."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import TYPE_CHECKING, Final

from corral.client import ClientClosedError, KeeperError
from corral.console.errors import ConsoleError
from corral.console.metrics.history import History
from corral.console.pacing import Cost
from corral.kafka.client.errors import ClientError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from corral.console.metrics.history import Sample

log = logging.getLogger(__name__)

WATCHED_INTERVAL_S: Final = 2.0
_IDLE_INTERVAL_S: Final = 10.0
_WATCHED_S: Final = 30.0
"""A source counts as watched for this time after a page has read it."""
_WATCHED_SHARE: Final = 0.2
_IDLE_SHARE: Final = 0.02
"""Sampling takes at most these parts of the time, however large the cluster is."""


class Recorder:
    """The history of one source."""

    def __init__(self, sample: Callable[[], Awaitable[Sample]]) -> None:
        self._sample = sample
        self._history = History()
        self._cost = Cost()
        self._subject: str | None = None
        self._watched_until_s = time.monotonic() + _WATCHED_S
        self._is_read = asyncio.Event()

    def watch(self, subject: str | None = None) -> History:
        """The history. Samples come more often for a while, and ``subject`` is kept however many others there are."""
        self._subject = subject or self._subject
        self._watched_until_s = time.monotonic() + _WATCHED_S
        self._is_read.set()
        return self._history

    async def run(self) -> None:
        """Sample until cancelled."""
        while True:
            start_s = time.monotonic()
            sample = await self._try_sample()
            self._history.add(time.time_ns() // 1_000_000, sample, self._subject)
            # Waiting for a service that is down is no load on it.
            cost_s = self._cost.update(time.monotonic() - start_s) if sample else 0.0
            await asyncio.sleep(max(WATCHED_INTERVAL_S, cost_s / _WATCHED_SHARE))
            if time.monotonic() > self._watched_until_s:
                self._is_read.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(max(_IDLE_INTERVAL_S - WATCHED_INTERVAL_S, cost_s / _IDLE_SHARE)):
                        await self._is_read.wait()

    async def _try_sample(self) -> Sample:
        """A failure leaves a gap in the chart. The screen's own request reports the reason."""
        try:
            return await self._sample()
        except (ClientError, ConsoleError, KeeperError, ClientClosedError):
            return {}
        except Exception:
            log.exception("the console cannot sample the figures of a chart")
            return {}
