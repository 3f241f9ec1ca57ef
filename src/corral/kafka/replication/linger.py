"""Serves followers every 20 ms instead of at once, while the machine is short of CPU.

Each round of replication costs several requests on several brokers, however few records it carries. If all followers
get the records of a period together, the high watermark moves once, and so producers and consumers are served once.
On a saturated machine, the tail latency stays about the same, because everybody waits less for a CPU.

Only producers that pipeline their requests start it. It must not slow down those who wait for one write before they
begin the next, so each such write interrupts it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol, TypeVar

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

T = TypeVar("T")

PERIOD_MS: Final = 20
RESPONSE_BYTES_MAX: Final = 64 << 10
"""A follower that can get more is catching up, or the cost of its requests does not matter."""
_SAMPLE_S: Final = 0.25
_CPU_WAIT_SHARE: Final = 0.05
"""The machine is short of CPU if the event loop is ready, but not running, for this share of the time."""
_IN_FLIGHT_MAX: Final = 5
"""The default and the limit of ``max.in.flight.requests.per.connection`` for idempotent producers."""
_PIPELINING_CREDIT: Final = 16
"""For how many requests a producer counts as pipelining, after one that it has sent before the previous response."""
_PIPELINING_MS: Final = 50
"""How long followers linger after the last request of such a producer."""


class ProducerConnection(Protocol):
    """The connection of a producer."""

    pipelining_credit: int

    @property
    def requests_in_flight(self) -> int: ...


class FetchLinger:
    """See the module. Callers skip it unless ``is_short_of_cpu``, so usually it costs nothing."""

    __slots__ = (
        "_held",
        "_interrupted_ms",
        "_loop",
        "_period",
        "_pipelined_ms",
        "_requests",
        "_sampling",
        "is_short_of_cpu",
    )

    def __init__(self) -> None:
        self.is_short_of_cpu = False
        self._held: list[tuple[Callable[..., object], object]] = []
        self._interrupted_ms = -PERIOD_MS
        self._pipelined_ms = -_PIPELINING_MS
        self._period = 0
        self._requests: dict[int, int] = {}
        """How many Produce requests have arrived in that period, by the ``id`` of their connection."""
        self._sampling: asyncio.TimerHandle | None = None

    def start(self, loop: asyncio.AbstractEventLoop, cpu_wait_s: Callable[[], float | None]) -> None:
        """Begin to watch the machine. See :meth:`~corral.system.machine.Machine.cpu_wait_s`."""
        self._loop = loop

        def sample(earlier_s: float, earlier_wait_s: float | None) -> None:
            now_s, wait_s = loop.time(), cpu_wait_s()
            # Lingering shortens the waits, and must not turn itself off by that.
            share = _CPU_WAIT_SHARE / 2 if self.is_short_of_cpu else _CPU_WAIT_SHARE
            self.is_short_of_cpu = (
                wait_s is not None
                and earlier_wait_s is not None
                and wait_s - earlier_wait_s > share * (now_s - earlier_s)
            )
            self._sampling = loop.call_later(_SAMPLE_S, sample, now_s, wait_s)

        if cpu_wait_s() is not None:
            sample(0, None)

    def close(self) -> None:
        """Stop watching the machine."""
        self.is_short_of_cpu = False
        if self._sampling is not None:
            self._sampling.cancel()

    def hold(self, serve: Callable[[T], object], fetch: T) -> bool:
        """Call ``serve`` at the end of the period. Returns False instead if the follower must not wait."""
        now_ms = self._now_ms()
        if not self._interrupted_ms + PERIOD_MS <= now_ms < self._pipelined_ms + _PIPELINING_MS:
            return False
        if not self._held:
            self._loop.call_later((PERIOD_MS - now_ms % PERIOD_MS) / 1000, self._release)
        self._held.append((serve, fetch))
        return True

    def producer_waits(self, connection: ProducerConnection) -> None:
        """A Produce request waits for replicas. That interrupts, unless its producer continues to send meanwhile."""
        now_ms, in_flight = self._now_ms(), connection.requests_in_flight
        if now_ms // PERIOD_MS != self._period:
            self._period = now_ms // PERIOD_MS
            self._requests.clear()
        sent = self._requests[id(connection)] = self._requests.get(id(connection), 0) + 1
        connection.pipelining_credit = _PIPELINING_CREDIT if in_flight > 1 else connection.pipelining_credit - 1
        # A slower producer reaches its limit only when its oldest request is already on its way to the followers.
        if connection.pipelining_credit <= 0 or min(sent, in_flight) >= _IN_FLIGHT_MAX:
            self.interrupt()
        else:
            self._pipelined_ms = now_ms

    def interrupt(self) -> None:
        """Somebody is blocked until a write is replicated. Serve followers at once, now and for one period."""
        if self.is_short_of_cpu:
            self._interrupted_ms = self._now_ms()
            if self._held:
                self._loop.call_soon(self._release)

    def _release(self) -> None:
        held, self._held = self._held, []
        for serve, fetch in held:
            serve(fetch)

    def _now_ms(self) -> int:
        return round(self._loop.time() * 1000)
