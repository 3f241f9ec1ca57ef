"""How many requests of each kind were answered, and how long that took."""

from __future__ import annotations

import time
from typing import Final

from corral.kafka.server.metrics.durations import Durations
from corral.system.native import NATIVE, Shared, shared_with_c

CONSUMER: Final = "FetchConsumer"
FOLLOWER: Final = "FetchFollower"
FETCH: Final = "Fetch"
"""Both of them, as in Kafka."""
PRODUCE: Final = "Produce"

_PERIOD_S: Final = 300.0


@shared_with_c("in_times")
class RequestTimes:
    """The requests of one kind."""

    __slots__ = ("errors", "local", "remote", "throttled", "total", "versions")

    def __init__(self) -> None:
        self.total: Shared[Durations] = Durations()
        """From the arrival of the request to its answer."""
        self.local: Shared[Durations] = Durations()
        """The part in which this broker worked."""
        self.remote: Shared[Durations] = Durations()
        """The part in which it waited: for other brokers, for records, for members of a group."""
        self.throttled = Durations()
        """How long clients had to wait after the answer because of a quota."""
        self.versions: Shared[dict[int, int]] = {}
        """Number of requests, by version."""
        self.errors: dict[int, int] = {}
        """Number of errors in answers, by code."""

    def failed(self, code: int) -> None:
        """An answer has an error."""
        self.errors[code] = self.errors.get(code, 0) + 1

    def merge(self, other: RequestTimes) -> None:
        """Add the requests of another kind."""
        self.total.merge(other.total)
        self.local.merge(other.local)
        self.remote.merge(other.remote)
        self.throttled.merge(other.throttled)
        for own, others in ((self.versions, other.versions), (self.errors, other.errors)):
            for key, count in others.items():
                own[key] = own.get(key, 0) + count

    def count(self, version: int) -> None:
        """A request has arrived."""
        self.versions[version] = self.versions.get(version, 0) + 1

    # Twin in C: note_answered in native/broker/connection.c
    def answered(self, begun_ns: int, handled_ns: int, throttle_ms: int) -> None:
        """A request was answered. ``handled_ns`` is the time when its handler returned; 0 if it has not."""
        now_ns = time.perf_counter_ns()
        self.total.add(now_ns - begun_ns)
        if handled_ns:
            self.local.add(handled_ns - begun_ns)
            self.remote.add(now_ns - handled_ns)
        else:
            self.local.add(now_ns - begun_ns)
        if throttle_ms:
            self.throttled.add(throttle_ms * 1_000_000)


class RequestMetrics:
    """The requests of all kinds."""

    def __init__(self) -> None:
        self._kinds: dict[str, RequestTimes] = {}  # Used by C
        self._period_began_s = time.monotonic()

    def __getitem__(self, name: str) -> RequestTimes:
        times = self._kinds.get(name)
        if times is None:
            times = self._kinds[name] = RequestTimes()
        return times

    def by_name(self) -> dict[str, RequestTimes]:
        """All kinds that were asked for, by name. Begins a new period for percentiles every few minutes."""
        now_s = time.monotonic()
        if now_s - self._period_began_s > _PERIOD_S:
            self._period_began_s = now_s
            for times in self._kinds.values():
                for durations in (times.total, times.local, times.remote, times.throttled):
                    durations.rotate()
        kinds = {name: times for name, times in self._kinds.items() if times.versions}
        fetches = [kinds[name] for name in (CONSUMER, FOLLOWER) if name in kinds]
        if fetches:
            kinds[FETCH] = RequestTimes()
            for each in fetches:
                kinds[FETCH].merge(each)
        return dict(sorted(kinds.items()))


if NATIVE is not None:
    # See ``native/broker/request_metrics.c``.
    NATIVE.use_broker_objects(
        CONSUMER=CONSUMER, FOLLOWER=FOLLOWER, PRODUCE=PRODUCE, perf_counter_ns=time.perf_counter_ns
    )
