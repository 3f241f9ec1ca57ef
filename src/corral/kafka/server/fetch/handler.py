"""Fetch requests: respond when ``min_bytes`` are there, or after ``max_wait_ms``."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.quotas.throttling import FETCHED_BYTES
from corral.kafka.server.fetch import codec as fetch_codec
from corral.kafka.server.fetch.consumers import refuse
from corral.kafka.server.fetch.followers import charge_quota
from corral.kafka.server.fetch.pacing import PARTITIONS_PER_MS, pause_ms
from corral.kafka.server.fetch.reader import FetchReader, may_follow
from corral.kafka.server.metrics.requests import CONSUMER, FOLLOWER
from corral.kafka.server.network.connection import never_fetch
from corral.system.native import NATIVE

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from corral.kafka.server.fetch.codec import FetchData, FetchedPartition
    from corral.kafka.server.fetch.context import FetchContext
    from corral.kafka.server.fetch.sessions import FetchSession, Position
    from corral.kafka.server.network.connection import PendingResponse, TryFetch

_TURN_PARTITIONS: Final = 500
"""Partitions that one request reads in a turn of the event loop. Each takes 10 to 30 µs."""


def fetch(
    context: FetchContext, answer: PendingResponse, data: memoryview, position: int, version: int, head: bytes
) -> None:
    """Handle one request, whose body begins at ``position``. ``head`` is the header of its response."""
    request = fetch_codec.read_request(data, position, version)
    is_follower = request.replica_id >= 0
    is_refused = (
        is_follower and context.authorizer is not None and not may_follow(context.authorizer, answer.connection)
    )
    answer.times = times = context.request_times[FOLLOWER if is_follower and not is_refused else CONSUMER]
    times.count(version)
    if is_refused:
        # Before a session is opened: a follower's session evicts others, and tells the broker who is alive.
        code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        refused = [refuse(wanted, code, aborted=()) for wanted in request.partitions]
        answer.send(fetch_codec.build_response(head, refused, version, error_code=0 if refused else code))
        return
    session = _open_session(context, answer, request, version, head)
    if session is not None:
        Fetch(context, answer, version, head, request, session).start()


def bind_try_fetch(context: FetchContext) -> TryFetch:
    """See :attr:`~corral.kafka.server.network.connection.Service.try_fetch`."""
    return never_fetch if _native is None else partial(_native.fetch, context)


def _open_session(
    context: FetchContext, answer: PendingResponse, request: FetchData, version: int, head: bytes
) -> FetchSession | None:
    """The session of a request. None if the request has got an error."""
    code, session = context.fetch_sessions.open(request)
    if session is None:
        answer.send(fetch_codec.build_response(head, (), version, error_code=code))
    elif session.request is not None:
        session.request.give_way()
    return session


class Fetch:
    """One request, until it is answered."""

    __slots__ = (
        "_answer",
        "_context",
        "_first_results",
        "_head",
        "_reader",
        "_request",
        "_session",
        "_timeouts",
        "_turn",
        "_version",
        "_wait_ms",
    )

    def __init__(
        self,
        context: FetchContext,
        answer: PendingResponse,
        version: int,
        head: bytes,
        request: FetchData,
        session: FetchSession,
    ) -> None:
        self._context = context
        self._answer = answer
        self._version = version
        self._head = head
        self._request = request
        self._session = session
        self._timeouts = context.timeouts
        self._wait_ms = 0
        self._turn: asyncio.TimerHandle | None = None
        """Set while the request pauses, or is between two turns of :meth:`_read_in_turns`."""
        self._first_results: list[tuple[Position, FetchedPartition]] | None = None
        """What a consumer without a session found before it waited. That holds for partitions that have not changed."""
        session.is_woken = False

    def start(self) -> None:
        """Answer at once, or wait for records."""
        if not (self._is_paced() and self._pause()):
            self._read_due(self._send_or_wait)

    def _is_paced(self) -> bool:
        session = self._session
        return not session.session_id and not session.is_follower and len(session.positions) >= PARTITIONS_PER_MS

    def _pause(self) -> bool:
        """Start later, if the previous response was too recent. Returns whether."""
        left_ms = self._answer.connection.next_fetch_ms - self._context.clock.monotonic_ms()
        if not 0 < left_ms <= self._request.max_wait_ms or self._request.bytes_min <= 0:
            return False
        self._session.request = self
        self._answer.on_lost = self._lose
        self._turn = self._context.loop.call_later(left_ms / 1000, self._end_pause)
        return True

    def _end_pause(self) -> None:
        self._session.request = self._turn = None
        self._read_due(self._send_or_wait)

    def _plan_pause(self) -> None:
        self._answer.connection.next_fetch_ms = self._context.clock.monotonic_ms() + pause_ms(self._reader)

    def _send_or_wait(self) -> None:
        session = self._session
        if self._has_enough() or self._request.max_wait_ms <= 0:
            self._send()
            return
        session.request = self
        wait_ms = self._request.max_wait_ms
        if self._context.tiers is not None and any(position.reads_store for position, _ in self._reader.results):
            wait_ms = max(wait_ms, self._context.tiers.settings.remote_fetch_max_wait_ms)
        self._wait_ms = wait_ms
        self._timeouts.add(self, wait_ms)
        self._answer.on_lost = self._lose
        if not session.session_id and not session.is_follower:
            self._first_results = self._reader.results
        session.watch(self._reader.results)
        if session.woken:
            self.wake()

    def wake(self) -> None:
        """Look again, after everything that arrived with the new records is handled."""
        if not self._session.is_woken:
            self._session.is_woken = True
            self._context.loop.call_soon(self._look_again)

    def _look_again(self) -> None:
        """Look at what has changed, and at everything else only if that is enough for an answer."""
        self._session.is_woken = False
        if self._session.request is not self or self._turn is not None:
            return
        session = self._session
        if len(session.woken) > _TURN_PARTITIONS:
            self._finish()
            return
        woken = session.woken.copy()
        self._begin().read(woken)
        if self._has_enough():
            if len(session.due) > _TURN_PARTITIONS:
                self._finish()
                return
            self._stop()
            if self._first_results is not None:
                self._reader.results += [result for result in self._first_results if result[0] not in woken]
            elif len(session.due) > len(self._reader.results):
                self._reader.read([each for each in session.due if each not in woken])
            self._send()
            return
        for position in woken:
            position.watch()

    def time_out(self) -> None:
        """See :class:`~corral.kafka.server.timeouts.Waiting`."""
        if self._session.request is self and self._turn is None:
            self._finish()

    def _finish(self) -> None:
        """Stop waiting, and respond with what there is now."""
        self._stop()
        self._read_due(self._send)

    def give_way(self) -> None:
        """See :class:`~corral.kafka.server.fetch.sessions.WaitingRequest`."""
        self._abandon()
        code = ErrorCode.INVALID_FETCH_SESSION_EPOCH
        self._answer.send(fetch_codec.build_response(self._head, (), self._version, error_code=code))

    def _lose(self) -> None:
        """The connection is gone. Without this response the client cannot continue its session."""
        self._abandon()
        self._context.fetch_sessions.end(self._session.session_id)

    def _abandon(self) -> None:
        """Send no results."""
        self._stop()
        self._release()

    def _release(self) -> None:
        """Break the reference cycles. They would keep positions and open files until garbage is collected."""
        self._answer.on_lost = None
        if not self._session.session_id:
            self._session.discard()

    def _stop(self) -> None:
        """Wait for nothing any more."""
        if self._session.request is not self:
            return
        self._session.request = None
        if self._turn is None:
            self._timeouts.remove(self, self._wait_ms)
        else:
            self._turn.cancel()
            self._turn = None
        if not self._session.session_id:
            self._session.close()

    def _send(self) -> None:
        session = self._session
        session.woken.clear()
        if session.session_id:
            results = session.select(self._reader.results)
        else:
            results = [result for _, result in self._reader.results]
        self._context.traffic.fetched(self._reader.results, is_follower=session.is_follower)
        throttle_ms = 0
        quota = self._context.replication_quotas.leader
        if quota.is_limited and session.is_follower:
            charge_quota(quota, self._reader.results)
        throttling = self._context.throttling
        if throttling.is_active and self._request.replica_id < 0:
            connection = self._answer.connection
            throttle_ms = throttling.charge(
                FETCHED_BYTES, connection.principal, connection.client_id, self._reader.size
            )
        response = fetch_codec.build_response(
            self._head, results, self._version, throttle_ms=throttle_ms, session_id=session.session_id
        )
        if self._is_paced():
            self._plan_pause()
        self._release()
        if len(response) > _TURN_PARTITIONS:
            # Sending the records of many partitions takes as long as building the response.
            self._context.loop.call_soon(self._answer.send, response, throttle_ms)
        else:
            self._answer.send(response, throttle_ms)

    def _begin(self) -> FetchReader:
        self._reader = FetchReader(self._context, self._answer.connection, self._request, self._version)
        return self._reader

    def _has_enough(self) -> bool:
        reader = self._reader
        return reader.is_complete or reader.size >= reader.needed or not self._session.positions

    def _read_due(self, then: Callable[[], None]) -> None:
        """Read everything that is due."""
        self._begin()
        session = self._session
        due = session.due
        if len(due) > _TURN_PARTITIONS:
            session.woken.clear()
            session.request = self
            self._answer.on_lost = self._lose
            # Decoding the request has used this turn.
            self._turn = self._context.loop.call_later(0, self._read_in_turns, list(due), then)
            return
        self._read_newly_due()
        then()

    def _read_newly_due(self) -> None:
        """What a follower has got may end a transaction, whose markers make more partitions due."""
        reader, due = self._reader, self._session.due
        while len(reader.results) < len(due):
            reader.read(tuple(due)[len(reader.results) :])

    def _read_in_turns(self, positions: list[Position], then: Callable[[], None]) -> None:
        """Read the next positions. They are watched at once, because they may change before the response."""
        done = len(self._reader.results)
        if done < len(positions):
            self._turn = self._context.loop.call_later(0, self._read_in_turns, positions, then)
            self._reader.read(positions[done : done + _TURN_PARTITIONS])
            self._session.watch(self._reader.results[done:])
            return
        for position in self._session.woken:
            position.is_idle = False
        self._stop()
        then()


_native: Final = NATIVE
"""See ``native/broker/fetch.c``."""
if _native is not None:
    _native.use_broker_objects(Fetch=Fetch, look_again=_native.look_again, open_session=_open_session)
