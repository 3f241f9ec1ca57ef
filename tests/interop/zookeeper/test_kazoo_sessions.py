"""kazoo's sessions: restarts of the server, broken connections, expiry, re-attachment, negotiation."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest
from kazoo.client import KazooState
from kazoo.exceptions import ConnectionLoss, SessionExpiredError

from tests.support.interop.gate import Gate
from tests.support.interop.kazoo_clients import (
    NO_SESSION,
    ClientFactory,
    Events,
    Session,
    open_session,
    shorten_session,
)
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kazoo.client import KazooClient

    from tests.support.interop.peers import Server


@pytest.fixture
def gate(server: Server) -> Iterator[Gate]:
    """A door of its own to the shared server for the clients of one test."""
    with Gate(server.port) as made:
        yield made


@pytest.fixture
def gated(gate: Gate) -> Iterator[ClientFactory]:
    """Makes clients that come through the gate."""
    with ClientFactory(gate.address) as factory:
        yield factory
        gate.open()


class States:
    """The states that a client went through."""

    def __init__(self, client: KazooClient) -> None:
        self.seen: list[str] = []
        client.add_listener(self.seen.append)


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_client_goes_on_after_a_restart(
    server: Server, gate: Gate, gated: ClientFactory, clients: ClientFactory, how: str
) -> None:
    client = gated()
    identity = client.client_id
    path = client.create(f"/restart-{how}", b"before")
    client.create(f"{path}/ephemeral", b"", ephemeral=True)
    states = States(client)
    data: list[bytes] = []
    children: list[list[str]] = []
    client.DataWatch(path, lambda value, stat: data.append(value))
    client.ChildrenWatch(path, lambda names: children.append(sorted(names)))
    gate.close()
    server.stop() if how == "stop" else server.kill()
    server.start()
    other = clients()
    other.set(path, b"after")
    other.create(f"{path}/new", b"")
    gate.open()
    wait_until(lambda: client.state == KazooState.CONNECTED, "the client is back")
    wait_until(lambda: data[-1] == b"after", "the change is seen")
    wait_until(lambda: children[-1] == ["ephemeral", "new"], "the new child is seen")
    assert client.client_id == identity
    assert client.exists(f"{path}/ephemeral").ephemeralOwner == identity[0]
    assert KazooState.LOST not in states.seen


def test_broken_connection_keeps_the_session(gate: Gate, gated: ClientFactory) -> None:
    client = gated()
    identity = client.client_id
    client.create("/broken", b"", ephemeral=True)
    states = States(client)
    gate.cut()
    wait_until(lambda: KazooState.CONNECTED in states.seen, "the client is back")
    assert states.seen == [KazooState.SUSPENDED, KazooState.CONNECTED]
    assert client.client_id == identity
    assert client.exists("/broken").ephemeralOwner == identity[0]


def let_expire(server: Server, gate: Gate, client: KazooClient) -> None:
    """Lock a client out. Its timeout becomes short only now, so that a stall cannot end the session too early."""
    identity = client.client_id
    gate.close()
    shorten_session(server.address, *identity)


def test_expiry_ends_the_session(server: Server, gate: Gate, gated: ClientFactory, client: KazooClient) -> None:
    dying = gated()
    identity = dying.client_id
    dying.create("/expiring", b"", ephemeral=True)
    states, events = States(dying), Events()
    client.exists("/expiring", watch=events)
    let_expire(server, gate, dying)
    assert events.wait_for(1) == [("DELETED", "/expiring")]
    gate.open()
    wait_until(lambda: KazooState.LOST in states.seen, "the client is told of the expiry")
    wait_until(lambda: dying.state == KazooState.CONNECTED, "the client has a new session")
    assert dying.client_id[0] != identity[0]
    assert dying.exists("/expiring") is None


@pytest.mark.short_timeouts
def test_pings_keep_a_silent_session_alive(clients: ClientFactory, client: KazooClient) -> None:
    def survives(timeout_s: int) -> bool:
        try:
            path = clients(timeout=timeout_s).create(f"/silent-{timeout_s}", b"", ephemeral=True)
        except (ConnectionLoss, SessionExpiredError):
            return False
        threading.Event().wait(timeout_s + 2)
        return client.exists(path) is not None

    # A stall may rightly end the short session. If pings did not count, the long one would end, too.
    assert survives(4) or survives(30)


def test_lock_passes_on_when_its_holder_expires(
    server: Server, gate: Gate, gated: ClientFactory, client: KazooClient
) -> None:
    holder = gated()
    assert holder.Lock("/lock", "holder").acquire()
    waiting = client.Lock("/lock", "waiting")
    assert not waiting.acquire(blocking=False)
    let_expire(server, gate, holder)
    assert waiting.acquire(timeout=OUTSIDE_LIMIT_S)
    waiting.release()


def test_reattachment_by_id_and_password(server: Server, clients: ClientFactory) -> None:
    session = open_session(server.address, 30_000)
    assert session.id != 0
    assert session.timeout_ms == 30_000
    assert open_session(server.address, 30_000, session) == session
    client = clients(client_id=session.client_id)
    assert client.client_id == session.client_id
    client.create("/reattached", b"", ephemeral=True)
    assert client.exists("/reattached").ephemeralOwner == session.id


def test_wrong_password_is_refused(server: Server) -> None:
    session = open_session(server.address, 30_000)
    forged = Session(session.id, bytes(16), session.timeout_ms)
    assert open_session(server.address, 30_000, forged) == NO_SESSION


def test_unknown_session_is_refused(server: Server) -> None:
    session = open_session(server.address, 30_000)
    unknown = Session(session.id + 1_000_000, session.password, session.timeout_ms)
    assert open_session(server.address, 30_000, unknown) == NO_SESSION


def test_expired_session_is_refused(server: Server) -> None:
    session = open_session(server.address, 500)
    wait_until(lambda: f"{session.id:x}" not in server.four_letter_word("dump"), "the session has expired")
    assert open_session(server.address, 500, session) == NO_SESSION


def test_a_second_connection_takes_the_session_over(clients: ClientFactory, server: Server) -> None:
    first = clients()
    states = States(first)
    session = Session(first.client_id[0], first.client_id[1], 30_000)
    assert open_session(server.address, 30_000, session) == session
    wait_until(lambda: states.seen == [KazooState.SUSPENDED, KazooState.CONNECTED], "the first was cut and came back")


@pytest.mark.parametrize(("asked_ms", "given_ms"), [(1, 500), (500, 500), (12_345, 12_345), (10_000_000, 60_000)])
def test_timeout_is_negotiated(server: Server, asked_ms: int, given_ms: int) -> None:
    assert open_session(server.address, asked_ms).timeout_ms == given_ms
