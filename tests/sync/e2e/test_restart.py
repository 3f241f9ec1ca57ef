"""A blocking client is started again: after it was closed, and in a forked child process."""

from __future__ import annotations

import os
import queue

import pytest

import corral.sync
from corral import AuthFailedError, ClientClosedError, State
from corral.sync import recipes


def test_a_closed_client_starts_again(zookeeper_shared: str) -> None:
    zk, states = corral.sync.connect(str(zookeeper_shared)), queue.SimpleQueue()
    clients = {zk}
    zk.on_state(states.put)
    with zk.start():
        first, lock = zk.session.id, recipes.Lock(zk, "/lock")
        zk.add_auth("digest", "ann:secret")
        zk.create("/private", b"mine", acl=corral.CREATOR)
    with zk:
        assert zk.session.id != first
        assert zk.get("/private").data == b"mine"
        assert zk in clients
        with pytest.raises(ClientClosedError, match="make the object again"):
            lock.acquire()
        zk.off_state(states.put)
    assert [states.get_nowait() for _ in range(states.qsize())] == [State.CONNECTED, State.CLOSED, State.CONNECTED]


def test_a_client_starts_again_as_soon_as_its_state_is_closed(zookeeper_shared: str) -> None:
    with corral.sync.connect(str(zookeeper_shared)) as zk:
        # The first half of a close() in another thread.
        zk._portal.call(zk._original.close)
        assert zk.start().exists("/") is not None


def test_a_refused_credential_is_refused_at_each_start(zookeeper_shared: str) -> None:
    zk = corral.sync.connect(str(zookeeper_shared), auth_data=[("unknown", "x")])
    for _ in range(2):
        with pytest.raises(AuthFailedError, match="refused the unknown credential"):
            zk.start()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("is_running", [True, False])
def test_forked_children_get_sessions_of_their_own(zookeeper_shared: str, is_running: bool) -> None:
    zk = corral.sync.connect(str(zookeeper_shared), session_timeout=40)
    before = zk.start().session.id if is_running else None
    for _ in range(2):
        if not (child := os.fork()):
            try:
                assert not zk.connected
                with zk:
                    zk.create("/child-", b"%d" % zk.session.id, sequential=True, protected=True)
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
    with zk:
        names = [name for name in zk.get_children("/") if "child" in name]
        assert len({name.partition("-")[0] for name in names}) == 2, "the children have the same random numbers"
        assert len({zk.session.id, *(int(zk.get(f"/{name}").data) for name in names)}) == 3
        assert before in (None, zk.session.id)
