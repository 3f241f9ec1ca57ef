"""Silences the connections of a member that has lost contact with the quorum.

A Java client trusts each response for two thirds of its session timeout, and a leader expires the session after a whole
timeout. So a member may respond for only one third after the last round trip that a quorum has confirmed. The time
counts from the start of that round trip, on this member's own clock.

When the time is up, the member closes a connection, so that the client can reach another member before its session
expires. But while the other voters report that they lack a quorum too, it only stays silent: the leader may just stall.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from corral.zookeeper.quorum.contact_probes import Probe

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.system.clock import Clock
    from corral.zookeeper.quorum.contact_probes import ContactProbes
    from corral.zookeeper.server.connection import Connection

LEASE_SHARE: Final = 0.32
"""A third of the session timeout, less a margin for late timers."""
_RENEWALS_PER_TIMEOUT: Final = 12
_INTERVAL_MAX_MS: Final = 1000
_SILENT_SHARE: Final = 0.8
"""A silent connection ends after this share of its timeout, because a client that only sends may never notice silence.
The next check comes up to a twelfth later."""
_LATE_INTERVALS: Final = 1.5
"""A confirmation of this age shows that one was missed."""
_EVIDENCE_INTERVALS: Final = 1.8
"""A voter without clients first reports no contact, because it has not asked. That expires before a deadline."""

log = logging.getLogger(__name__)


class Lease:
    """The deadlines of one member's connections, through all its terms."""

    def __init__(self, clock: Clock, probes: ContactProbes) -> None:
        self._clock = clock
        self._probes = probes
        self._ask: Callable[[int], None] | None = None
        self._timeouts: dict[Connection, int] = {}
        self._by_timeout: dict[int, dict[Connection, int]] = {}
        """When each connection began its handshake, the oldest first. A handshake is a confirmed round trip, too."""
        self._confirmed_ms = 0
        self._timer: asyncio.TimerHandle | None = None
        self._due_ms = 0
        self._grace_until_ms = 0
        self._suspended: dict[Connection, None] = {}
        """Connections that are held because their time is up. The next confirmation releases them."""

    def begin_term(self, ask: Callable[[int], None]) -> None:
        """``ask`` starts a round trip, whose end calls :meth:`confirmed` with the same argument."""
        self._ask = ask
        if self._timeouts:
            self._check()

    def end_term(self) -> None:
        """The deadlines stay, but nothing extends them."""
        self._ask = None
        self._suspended.clear()

    def add(self, connection: Connection, timeout_ms: int) -> None:
        """A client asks for a session. It gets no deadline under a leader that confirms nothing."""
        if self._ask is None:
            return
        now_ms = self._clock.monotonic_ms()
        self._timeouts[connection] = timeout_ms
        self._by_timeout.setdefault(timeout_ms, {})[connection] = now_ms
        due_ms = now_ms + _interval_ms(timeout_ms)
        if self._timer is None or due_ms < self._due_ms:
            self._check_at(due_ms)

    def forget(self, connection: Connection) -> None:
        """A connection is gone."""
        timeout_ms = self._timeouts.pop(connection, None)
        if timeout_ms is None:
            return
        self._suspended.pop(connection, None)
        del self._by_timeout[timeout_ms][connection]
        if not self._by_timeout[timeout_ms]:
            del self._by_timeout[timeout_ms]
        if not self._timeouts and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def confirmed(self, asked_ms: int) -> None:
        """A quorum followed this member's leader after ``asked_ms``."""
        self._confirmed_ms = max(self._confirmed_ms, asked_ms)
        for connection in [each for each in self._suspended if self._covers(each)]:
            del self._suspended[connection]
            connection.release()

    def release(self, connection: Connection) -> None:
        """Let a held connection go on: at once if it is within its time, else after the next confirmation."""
        if self._covers(connection):
            connection.release()
        else:
            self._suspended[connection] = None

    def has_contact(self, age_max_ms: int) -> bool:
        """Respond to a probe, while this member has a leader. Starts a round trip, for the next probe."""
        if self._ask is None:
            return True
        now_ms = self._clock.monotonic_ms()
        self._ask(now_ms)
        return now_ms - self._confirmed_ms <= age_max_ms

    def _covers(self, connection: Connection) -> bool:
        return self._clock.monotonic_ms() < self._deadline_ms(connection)

    def _deadline_ms(self, connection: Connection, share: float = LEASE_SHARE) -> int:
        timeout_ms = self._timeouts[connection]
        return max(self._confirmed_ms, self._by_timeout[timeout_ms][connection]) + int(timeout_ms * share)

    def _check_at(self, due_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._due_ms = due_ms
        self._timer = asyncio.get_running_loop().call_later((due_ms - self._clock.monotonic_ms()) / 1000, self._check)

    def _check(self) -> None:
        now_ms, interval_ms = self._clock.monotonic_ms(), _interval_ms(min(self._by_timeout))
        if now_ms - self._due_ms > interval_ms and self._grace_until_ms - interval_ms <= self._confirmed_ms:
            # This process stood still and could not ask. It gets one attempt, and is silent meanwhile.
            self._grace_until_ms = now_ms + interval_ms
        due_ms = now_ms + interval_ms
        overdue = []
        for connections in self._by_timeout.values():
            for connection in connections:
                if now_ms < (deadline_ms := self._deadline_ms(connection)):
                    due_ms = min(due_ms, deadline_ms)
                    break
                overdue.append(connection)
        self._check_at(min(due_ms, self._grace_until_ms) if now_ms < self._grace_until_ms else due_ms)
        if now_ms >= self._grace_until_ms:
            if overdue and self._probes.rules_out_quorum(now_ms - int(interval_ms * _EVIDENCE_INTERVALS)):
                self._close([each for each in overdue if now_ms >= self._deadline_ms(each, _SILENT_SHARE)])
            else:
                self._close(overdue)
        if self._ask is not None:
            self._silence(overdue)
            self._ask(now_ms)
        self._probe_if_late(now_ms, int(interval_ms * _LATE_INTERVALS))

    def _silence(self, overdue: list[Connection]) -> None:
        for connection in overdue:
            if connection in self._timeouts and not connection.is_held:
                connection.hold()
                self._suspended[connection] = None

    def _probe_if_late(self, now_ms: int, age_max_ms: int) -> None:
        oldest_ms = min((next(iter(each.values())) for each in self._by_timeout.values()), default=now_ms)
        if now_ms - max(self._confirmed_ms, oldest_ms) > age_max_ms:
            self._probes.send(Probe(now_ms, age_max_ms))

    def _close(self, overdue: list[Connection]) -> None:
        if overdue:
            log.warning(
                "closing %d client connections: no contact with a quorum for at least a third of their session timeout",
                len(overdue),
            )
        for connection in overdue:
            self.forget(connection)
            connection.abort()


def _interval_ms(timeout_ms: int) -> int:
    return max(1, min(timeout_ms // _RENEWALS_PER_TIMEOUT, _INTERVAL_MAX_MS))
