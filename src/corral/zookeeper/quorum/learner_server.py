"""The server of a follower or an observer: it answers reads itself and sends writes to the leader."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from corral.zookeeper.quorum.forwarded_writes import ForwardedWrites
from corral.zookeeper.quorum.packets import MOVED_AGAIN, PacketType, encode_sessions, pack
from corral.zookeeper.quorum.term_server import TermServer
from corral.zookeeper.server.sessions import SessionTracker

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.zookeeper.quorum.held_clients import Unanswered
    from corral.zookeeper.quorum.member_server import MemberContext
    from corral.zookeeper.quorum.packets import Packet
    from corral.zookeeper.server.config import ServerConfig
    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.database import Database
    from corral.zookeeper.server.sessions import Session
    from corral.zookeeper.server.write_target import Writes


_SESSION: Final = struct.Struct(">qi")


class LearnerSessions(SessionTracker):
    """The sessions of clients that are connected here. The leader expires them, so it must know which are alive."""

    def __init__(self, tick_ms: int, first_id: int) -> None:
        super().__init__(tick_ms, first_id)
        self._touched: dict[int, int] = {}

    def touch(self, session: Session, now_ms: int) -> None:
        """The client of a session has sent something."""
        if session.local is None:
            self._touched[session.id] = session.timeout_ms
        super().touch(session, now_ms)

    def take_touched(self) -> bytes:
        """The sessions that were alive since the last call, in the format of an answer to a PING."""
        touched, self._touched = self._touched, {}
        return encode_sessions(list(touched.items()))


class LearnerServer(TermServer):
    """Serves clients of a follower or an observer."""

    owns_sessions = False

    def __init__(
        self,
        config: ServerConfig,
        database: Database,
        context: MemberContext,
        send: Callable[[bytes], None],
        leader: int,
        *,
        is_observer: bool,
    ) -> None:
        super().__init__(config, database, context)
        self.mode = "observer" if is_observer else "follower"
        self.leader_id = leader
        self._send = send
        self._asked: dict[int, list[tuple[Connection, int]]] = {}
        """Sessions that the leader checks, with the connections that wait for the result."""
        self.forwarding: ForwardedWrites
        self.learner_sessions: LearnerSessions

    def _make_writes(self) -> Writes:
        self.tree.keeps_digest = True
        self.forwarding = ForwardedWrites(
            tree=self.tree,
            watches=self.watches,
            clock=self.clock,
            stats=self.stats,
            digests=self.config.storage.digest_enabled,
            send=self._send,
            after_batch=self._after_batch,
            session_opened=self.session_opened,
            session_ended=self.session_ended,
            session_moved=self._session_moved,
        )
        return self.forwarding

    def withdraw(self, is_withdrawn: bool) -> None:
        """Close all connections of clients and take no more, or take them again."""
        if is_withdrawn != self.takes_clients:
            return
        self.takes_clients = self.clients.is_accepting = not is_withdrawn
        self.context.client_port.server = None if is_withdrawn else self
        for connection in list(self.connections):
            connection.abort()

    def _session_moved(self, session_id: int) -> None:
        """The client has a newer connection. If that is one to this server, it still waits for the leader."""
        session = self.tracker.sessions.get(session_id)
        if session is not None and session.connection is not None:
            session.connection.is_superseded = True

    def _unanswered(self) -> Iterator[Unanswered]:
        return self.forwarding.unanswered()

    def _ask_quorum(self, now_ms: int) -> None:
        self._send(pack(PacketType.CONFIRM, now_ms, self.learner_sessions.take_touched()))

    def _ask_for_handover(self, target: int) -> None:
        self._send(pack(PacketType.HAND_OVER, target))

    def _make_tracker(self) -> SessionTracker:
        self.learner_sessions = LearnerSessions(self.config.tick_time_ms, self._first_session_id())
        return self.learner_sessions

    def membership_figures(self) -> Iterator[tuple[str, object]]:
        """The figures in ``mntr`` about the ensemble, by name."""
        yield from super().membership_figures()
        if self.mode == "observer":
            yield "observer_master_id", self.leader_id

    def renew(self, connection: Connection, session_id: int, timeout_ms: int) -> None:
        """Ask the leader whether the session lives, unless it is a local one."""
        session = self.tracker.sessions.get(session_id)
        if session is not None and session.local is not None:
            super().renew(connection, session_id, timeout_ms)
            return
        connection.begin_handshake()
        self._asked.setdefault(session_id, []).append((connection, timeout_ms))
        self._send(pack(PacketType.REVALIDATE, -1, _SESSION.pack(session_id, timeout_ms)))

    def revalidated(self, packet: Packet) -> None:
        """The leader has answered whether a session lives."""
        data = packet.data or b""
        session_id = int.from_bytes(data[:8], "big", signed=True)
        if session_id not in self._asked:
            return
        (connection, timeout_ms), *later = self._asked.pop(session_id)
        if later:
            self._asked[session_id] = later
        if later or data[9:] == MOVED_AGAIN:
            connection.abort()
        if connection.closed:
            return
        session = None
        if len(data) > 8 and data[8]:
            session = self.tracker.sessions.get(session_id)
            if session is None:
                session = self.tracker.add(session_id, timeout_ms, self.clock.monotonic_ms())
        self.clients.handshakes.renewed(connection, session, timeout_ms)
        if not connection.closed:
            connection.end_handshake()
