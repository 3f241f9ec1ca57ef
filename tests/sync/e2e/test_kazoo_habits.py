"""What a user of kazoo types by habit works, or fails at once with the spelling to use."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import re
import weakref
from collections.abc import Iterator
from datetime import timedelta
from typing import Any
from unittest.mock import create_autospec

import kazoo.recipe
import pytest
from kazoo import security
from kazoo.client import KazooClient, TransactionRequest
from kazoo.protocol.states import EventType, KazooState, KeeperState, WatchedEvent, ZnodeStat
from kazoo.recipe import barrier, cache, counter, election, lease, lock, party, queue

import corral.sync
from corral import Acl, EventKind, State
from corral.client.kazoo_spellings import ATTRIBUTES, CALLS, NAMES
from corral.sync import recipes
from tests.support.paths import REPOSITORY

HINT = "Instead of kazoo's"
MODULES = [
    *(f"kazoo.{name}" for name in ("client", "exceptions", "protocol.states", "retry", "security")),
    *(each.name for each in pkgutil.iter_modules(kazoo.recipe.__path__, "kazoo.recipe.")),
]
NOT_FOR_PROGRAMS = {"BaseParty", "BaseQueue", "Callback", "TreeNode", "handle_exception"}
NOT_FOR_PROGRAMS |= {"EVENT_TYPE_MAP", "EXCEPTIONS", "entries", "entry", "lock", "make", "prefix"}
NOT_FOR_PROGRAMS |= {"STATE_CLOSED", "STATE_LATENT", "STATE_STARTED"}
OTHER_NAMES = ["KazooTestCase", "KazooTestHarness", "KazooTimeoutError", "SequentialGeventHandler"]
"""Of modules that need further libraries."""
SAME_MEANING = {
    ("amount", "value"),
    ("count", "num_clients"),
    ("data", "value"),
    ("item", "value"),
    ("lead", "func"),
    ("start", "default"),
    ("zk", "client"),
}
"""Parameters in the same position: ours, and kazoo's."""
CHECKED_BY_TYPE = {("permits", "identifier"), ("identifier", "max_leases")}


@pytest.fixture
def zk(zookeeper_shared: str) -> Iterator[corral.sync.Client]:
    with corral.sync.connect(str(zookeeper_shared)) as client:
        yield client


def public_names() -> list[str]:
    names = list(OTHER_NAMES)
    for module in map(importlib.import_module, MODULES):
        for name, value in vars(module).items():
            is_constant = name.isupper() and module is security
            if is_constant or (callable(value) and value.__module__ == module.__name__):
                names.append(name)
    return [name for name in names if name[0] != "_" and name not in NOT_FOR_PROGRAMS]


def counterparts(zk: Any, recipes: Any) -> dict[type, Any]:
    stat = corral.Stat(*range(11))
    return {
        KazooClient: zk,
        TransactionRequest: zk.transaction(),
        ZnodeStat: stat,
        WatchedEvent: corral.WatchEvent(EventKind.CREATED, "/a"),
        security.ACL: corral.OPEN[0],
        cache.TreeCache: zk.cache("/a"),
        cache.TreeEvent: corral.Change(corral.ChangeKind.REMOVE, "/a", None, 1),
        cache.NodeData: corral.Znode(b"", stat),
        barrier.Barrier: recipes.Barrier(zk, "/a"),
        barrier.DoubleBarrier: recipes.DoubleBarrier(zk, "/a", 2),
        counter.Counter: recipes.Counter(zk, "/a"),
        election.Election: recipes.Election(zk, "/a"),
        lease.NonBlockingLease: recipes.Lease(zk, "/a", 1),
        lock.Lock: recipes.Lock(zk, "/a"),
        lock.ReadLock: recipes.ReadLock(zk, "/a"),
        lock.WriteLock: recipes.WriteLock(zk, "/a"),
        lock.Semaphore: recipes.Semaphore(zk, "/a", 1),
        party.Party: recipes.Registration(zk, "/a", "b"),
        queue.Queue: recipes.Queue(zk, "/a"),
        queue.LockingQueue: recipes.LockingQueue(zk, "/a"),
    }


def members(theirs: type) -> list[str]:
    names = dir(KazooClient() if theirs is KazooClient else theirs)
    is_constant = re.compile(r"(NODE|CONNECTION)_\w+|INITIALIZED").fullmatch
    return [name for name in names if name[0] != "_" and name not in NOT_FOR_PROGRAMS and not is_constant(name)]


def unexplained_arguments(theirs: Any, ours: Any) -> Iterator[str]:
    """The arguments of kazoo's function that ours takes for something else, or refuses without the spelling."""
    parameters = [each for each in inspect.signature(theirs).parameters.values() if each.name != "self"]
    names = [each.name for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
    required = sum(each.default is each.empty for each in parameters[: len(names)])
    signature = inspect.signature(ours)
    calls = [(names[:count], {}) for count in range(required, len(names) + 1)]
    calls += [(names[:required], {name: name}) for name in names[required:]]
    for positional, keywords in calls:
        try:
            bound = signature.bind(*positional, **keywords).arguments
        except TypeError:
            with pytest.raises(TypeError) as raised:  # noqa: PT012
                result = ours(*positional, **keywords)
                result.send(None)
            if HINT not in str(raised.value):
                yield str(raised.value)
        else:
            different = {pair for pair in bound.items() if pair[0] != pair[1]}
            yield from map(str, different - SAME_MEANING - CHECKED_BY_TYPE)


def test_each_name_exists_or_says_what_to_use() -> None:
    names = public_names()
    assert len(names) > 100
    for module in ("corral", "corral.client", "corral.sync", "corral.recipes", "corral.sync.recipes"):
        for name in names:
            if not hasattr(importlib.import_module(module), name) and name not in corral.client.__all__:
                with pytest.raises(ImportError, match=f"{HINT} {name}, use"):
                    exec(f"from {module} import {name}", {})
    with pytest.raises(AttributeError, match=r"use corral\.sync\.connect"):
        _ = corral.KazooClient


@pytest.mark.parametrize("is_blocking", [True, False])
def test_each_member_exists_or_says_what_to_use(is_blocking: bool) -> None:
    package = corral.sync if is_blocking else corral
    zk = package.connect("127.0.0.1:1")
    faults = list(unexplained_arguments(KazooClient, package.connect))
    for theirs, ours in counterparts(zk, package.recipes).items():
        if (
            hasattr(package.recipes, type(ours).__name__)
            and theirs is not party.Party
            and theirs is not cache.TreeEvent
        ):
            faults += unexplained_arguments(theirs, type(ours))
        for name in members(theirs):
            try:
                member = getattr(ours, name)
            except AttributeError as error:
                faults += [str(error)] * (HINT not in str(error))
                continue
            if inspect.isfunction(getattr(theirs, name, None)):
                faults += unexplained_arguments(getattr(theirs, name), member)
    if is_blocking:
        zk.close()
    assert faults == []


def test_the_recommended_calls_exist() -> None:
    texts = [
        *NAMES.values(),
        *(text for table in (ATTRIBUTES, CALLS) for each in table.values() for text in each.values()),
    ]
    for owner, name in re.findall(r"\b(zk|recipes|cache|Acl|settings|State|EventKind)\.(\w+)", " ".join(texts)):
        found = {"zk": "Client", "cache": "Cache"}.get(owner, owner)
        assert hasattr(corral.client.settings.Settings if owner == "settings" else getattr(corral.sync, found), name)


def test_the_guide_names_each_call_and_recipe() -> None:
    guide = (REPOSITORY / "docs/operations/migrating.md").read_text("utf-8")
    words = set(re.findall(r"\w+", " ".join(re.findall(r"`(.*?)`", guide.partition("## Curator")[0]))))
    calls = {name for name in vars(KazooClient) if name[0] != "_" and not name.endswith("_async")}
    of_recipes = {name for name in vars(KazooClient()) if name[0].isupper()}
    assert (calls | of_recipes | {"TreeCache", "PatientChildrenWatch", "KazooRetry", "KazooTestCase"}) - words == set()


def test_states_are_true_and_equal_as_in_kazoo(zookeeper_shared: str) -> None:
    zk = corral.sync.connect(str(zookeeper_shared))
    assert (bool(zk.connected), zk.state) == (False, KazooState.LOST)
    with zk:
        zk.connected()
        assert zk.connected
        assert not any([zk.closed, zk.lost, zk.suspended])
        assert (zk.connected, f"{zk.connected}", zk.state) == (True, "True", KazooState.CONNECTED)
        assert zk.state != KazooState.LOST
    assert (bool(zk.connected), zk.state, zk.state) == (False, KazooState.LOST, KeeperState.CLOSED)
    assert State.CONNECTED_READ_ONLY == KazooState.CONNECTED != State.SUSPENDED
    assert State.CLOSED != State.LOST
    assert not corral.connect(str(zookeeper_shared)).connected


def test_kinds_of_events_equal_those_of_kazoo() -> None:
    types = [EventType.CREATED, EventType.DELETED, EventType.CHANGED, EventType.CHILD]
    for number, kind in enumerate(map(EventKind, range(1, 5)), 1):
        assert [each for each in types if kind == each] == [types[number - 1]]
        assert sum(kind != each for each in types) == 3
        assert {number: True}[kind]


def test_recipes_refuse_what_would_mean_something_else(zk: corral.sync.Client) -> None:
    number: Any = recipes.Counter(zk, "/counter")
    for habit, spelling in [
        (lambda: recipes.Lease(zk, "/lease", timedelta(minutes=1)), "total_seconds"),
        (lambda: recipes.Semaphore(zk, "/permits", "me", 3), r"Semaphore\(zk, path, permits, identifier\)"),
        (lambda: recipes.Semaphore(zk, "/permits", 7, 3), "identifier is a str"),
        (lambda: recipes.Election(zk, "/leader").run(lambda: None), "lambda held"),
        (lambda: number + 1, r"add\(amount\)"),
        (lambda: len(recipes.Queue(zk, "/queue")), r"size\(\)"),
        (lambda: zk.watch("/a")(print), "callback=f"),
        (lambda: zk.create("/a", "text"), r"text\.encode\(\)"),
        (lambda: zk.create("/a", acl=security.OPEN_ACL_UNSAFE), r"Acl\(scheme, id"),
        (lambda: zk.create("/a", acl=[Acl(31, security.ANYONE_ID_UNSAFE)]), r"Acl\(scheme, id"),
        (lambda: zk.create("/a", acl=[Acl("world", "anyone", 31)]), "letters"),
        (lambda: corral.sync.Client(hosts="a"), r"corral\.sync\.connect"),
    ]:
        with pytest.raises(TypeError, match=spelling):
            habit()
    with pytest.raises(TypeError) as raised:
        zk.get(b"/a")
    assert HINT not in str(raised.value)
    assert zk.get_children("/") == ["zookeeper"]


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_recipe_that_kazoo_would_call_false_is_true_with_a_warning(zk: corral.sync.Client) -> None:
    taken, refused, untried = (recipes.Lease(zk, "/lease", 600, name) for name in "abc")
    assert [taken.take(), refused.take(), bool(taken)] == [True, False, True]
    for recipe, spelling in [(refused, "take"), (untried, "take"), (recipes.Queue(zk, "/queue"), "size")]:
        with pytest.warns(RuntimeWarning, match=rf"{spelling}\(\)") as seen:
            assert recipe
        assert __file__ in [each.filename for each in seen]


def test_the_waits_for_states_are_still_methods() -> None:
    create_autospec(corral.sync.Client, instance=True).connected()
    zk = corral.connect("127.0.0.1:1")
    assert weakref.WeakMethod(zk.lost)() == zk.lost
    assert zk.lost.__doc__ == corral.Client.lost.__doc__
    assert inspect.iscoroutinefunction(zk.lost)


def test_a_blocking_call_of_the_asyncio_client_names_the_other_one() -> None:
    with pytest.raises(RuntimeError, match=r"use corral\.sync\.connect"):
        corral.connect("127.0.0.1:1").get("/")
