"""A program that uses the blocking client under gevent: ``python gevent_program.py ADDRESS PATCHING [LOOP]``.

PATCHING is ``before`` or ``after`` the import of Corral, or ``never``. It prints each check that has passed.
"""

import faulthandler
import sys

from gevent import monkey

ADDRESS, PATCHING, *LOOP = sys.argv[1:]
faulthandler.dump_traceback_later(200, exit=True)
if LOOP == ["asyncio"]:
    sys.modules["uvloop"] = None
if PATCHING == "before":
    monkey.patch_all()
import corral.sync  # noqa: E402
from corral.sync import recipes  # noqa: E402

if PATCHING == "after":
    monkey.patch_all()
import os  # noqa: E402
import socket  # noqa: E402
import threading  # noqa: E402

import gevent  # noqa: E402
import gevent.event  # noqa: E402

IS_PATCHED = PATCHING != "never"


def until(condition):
    with gevent.Timeout(90):
        while not condition():
            gevent.sleep(0.001)


def until_claims(zk, path, count):
    until(lambda: len(zk.get_children(path)) == count)


def greenlets_share_a_lock(zk):
    inside = []

    def work(number):
        with recipes.Lock(zk, "/shared"):
            inside.append(number)
            zk.create(f"/shared-{number}", b"%d" % number)
            assert inside == [number]
            inside.pop()
        return int(zk.get(f"/shared-{number}").data)

    assert [each.get() for each in [gevent.spawn(work, number) for number in range(10)]] == list(range(10))


def greenlets_share_an_iterator(zk):
    with zk.watch("/events", recursive=True) as events:
        readers = [gevent.spawn(next, events) for _ in range(3)]
        gevent.sleep(0)
        zk.ensure("/events/a/b")
        assert sorted(each.get().path for each in readers) == ["/events", "/events/a", "/events/a/b"]


def callbacks_may_block(zk):
    seen, states = [], []
    zk.exists("/watched", watch=lambda event: seen.append((zk.get(event.path).data, gevent.get_hub().main_hub)))
    zk.create("/watched", b"new")
    until(lambda: seen)
    assert seen == [(b"new", IS_PATCHED)]
    zk.on_state(states.append)
    zk.reconnect()
    until(lambda: len(states) == 2)
    assert states == [corral.State.SUSPENDED, corral.State.CONNECTED]
    if IS_PATCHED:
        # Without a timer, gevent raises LoopExit unless it knows that the client may still wake a greenlet.
        deleted = threading.Event()
        zk.exists("/watched", watch=lambda event: deleted.set())
        zk.delete("/watched")
        deleted.wait()


def a_leader_makes_calls(zk):
    def lead(held):
        return zk.exists(held.path) is not None, gevent.get_hub().main_hub

    assert recipes.Election(zk, "/leader").run(lead) == (True, IS_PATCHED)


def interrupted_waits_leave_no_claim(zk):
    with recipes.Lock(zk, "/busy"):
        with gevent.Timeout(0.01, False):
            recipes.Lock(zk, "/busy").acquire()
            raise AssertionError("acquired")
        try:
            recipes.Lock(zk, "/busy").acquire(timeout=0.01)
        except TimeoutError:
            until_claims(zk, "/busy", 1)
        waiting = gevent.spawn(recipes.Lock(zk, "/busy").acquire)
        until_claims(zk, "/busy", 2)
        waiting.kill()
        until_claims(zk, "/busy", 1)


def an_ownership_that_comes_too_late_is_released(zk):
    for acquire in (lambda lock: lock.acquire(), lambda lock: lock.__enter__(), lambda lock: lock.hold().__enter__()):
        lock = recipes.Lock(zk, "/late")
        first = recipes.Lock(zk, "/late").acquire()
        waiting = gevent.spawn(acquire, lock)
        until_claims(zk, "/late", 2)

        def release_and_interrupt(first=first, lock=lock, waiting=waiting):
            # In the hub, calls do not yield. So the greenlet cannot take its result before the exception.
            first.release()
            for _ in range(100_000):
                if lock.is_held:
                    break
                zk.exists("/")
            zk.exists("/")
            waiting.throw(gevent.GreenletExit)

        gevent.get_hub().loop.run_callback(release_and_interrupt)
        assert isinstance(waiting.get(), gevent.GreenletExit)
        until_claims(zk, "/late", 0)


def a_scope_belongs_to_one_greenlet(zk):
    scope, entered = corral.sync.CancelScope(), gevent.event.Event()

    def work():
        with scope:
            entered.set()
            zk.lost()
        return "cancelled"

    working = gevent.spawn(work)
    entered.wait()
    scope.cancel()
    assert zk.exists("/") is not None
    assert working.get() == "cancelled"


def a_silent_server_holds_up_no_greenlet(zk):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        other = gevent.spawn(zk.exists, "/")
        try:
            corral.sync.connect(f"127.0.0.1:{silent.getsockname()[1]}", connect_timeout=0.05).start()
        except corral.ConnectionLoss:
            assert other.get() is not None
        else:
            raise AssertionError("connected")


def a_login_works(zk):
    with corral.sync.connect(ADDRESS, login=corral.Login("alice", "a-secret"), connect_timeout=90) as other:
        assert ("sasl", "alice") in other.who_am_i()


def a_forked_child_connects_again(zk):
    with recipes.Lock(zk, "/forked") as held:
        child = os.fork() if IS_PATCHED else gevent.fork()
        if not child:
            try:
                with corral.sync.connect(ADDRESS, connect_timeout=90) as own:
                    own.create("/child", b"%d" % (recipes.Lock(own, "/forked").try_acquire() is None))
                zk.get("/")
            except RuntimeError:
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        assert zk.get("/child").data == b"1"
        assert held.is_held


def closing_ends_waits(zk):
    def wait():
        try:
            zk.suspended()
        except corral.ClientClosedError:
            return "closed"

    waiting = gevent.spawn(wait)
    gevent.sleep(0)
    zk.close()
    assert waiting.get() == "closed"
    assert gevent.wait(timeout=90), "the client has left a greenlet or a watcher"


gevent.get_hub()
with corral.sync.connect(ADDRESS, session_timeout=40, connect_timeout=90, backoff_first=0.001) as client:
    for check in (
        greenlets_share_a_lock,
        greenlets_share_an_iterator,
        callbacks_may_block,
        a_leader_makes_calls,
        interrupted_waits_leave_no_claim,
        an_ownership_that_comes_too_late_is_released,
        a_scope_belongs_to_one_greenlet,
        a_silent_server_holds_up_no_greenlet,
        a_login_works,
        a_forked_child_connects_again,
        closing_ends_waits,
    ):
        check(client)
        print(check.__name__, flush=True)
