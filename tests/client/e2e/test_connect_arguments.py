"""Credentials, default ACLs and sessions that a client gets from ``connect``, and other arguments that kazoo has."""

from __future__ import annotations

import asyncio

import pytest
from kazoo.security import make_digest_acl_credential

from corral import CREATOR, OPEN, READ_ONLY, Acl, InvalidAclError, NoAuthError, State, connect, recipes
from corral.jute.records import ReconfigRequest

pytestmark = pytest.mark.virtual_time

ANN = [("digest", "ann:sécret")]


async def test_a_digest_entry_admits_its_user_on_every_connection(zookeeper):
    entry = Acl.digest("ann", "sécret")
    assert entry == ("digest", make_digest_acl_credential("ann", "sécret"), "cdrwa")
    async with connect(zookeeper, auth_data=ANN) as ann, connect(zookeeper) as other:
        await other.create("/private", b"hers", acl=[entry])
        with pytest.raises(NoAuthError):
            await other.get("/private")
        assert (await ann.get("/private")).data == b"hers"
        ann.reconnect()
        assert (await ann.get("/private")).data == b"hers"
        assert "cret" not in repr(ann.settings)


async def test_a_password_in_place_of_its_hash_is_noticed(zookeeper, caplog):
    plain = [Acl("digest", "ann:sécret")]
    async with connect(zookeeper, auth_data=ANN) as ann, connect(zookeeper) as other:
        for write in (lambda: ann.create("/a", acl=plain), lambda: ann.set_acl("/", plain)):
            with pytest.raises(InvalidAclError, match=r"Acl\.digest"):
                await write()
        for algorithm in ("sha1", "sha256", "sha3_512", "md5"):
            await other.create(f"/{algorithm}", acl=[Acl.digest("ann", "x", algorithm=algorithm)])
        assert "Acl.digest" not in caplog.text
        await other.create("/a", acl=plain)
    assert "Acl.digest" in caplog.text
    assert "cret" not in caplog.text


@pytest.mark.parametrize("default", [list(CREATOR), lambda path: CREATOR])
async def test_the_default_acl_applies_unless_one_is_named(zookeeper, default):
    async with connect(zookeeper, auth_data=ANN, default_acl=default) as zk:
        await zk.create("/default/child", parents=True)
        await zk.create("/none", acl=None)
        await zk.create("/open/child", acl=OPEN, parents=True)
        async with zk.transaction() as transaction:
            transaction.create("/default/multi")
            transaction.create("/open/multi", acl=OPEN)
        await recipes.Lock(zk, "/default/lock").acquire()
        await recipes.Lock(zk, "/open/lock", acl=OPEN).acquire()
        for top, acl in (
            ("/default", [Acl.digest("ann", "sécret")]),
            ("/none", [Acl.digest("ann", "sécret")]),
            ("/open", [*OPEN]),
        ):
            async for path, _ in zk.walk(top):
                assert (await zk.get_acl(path)).acl == acl, path


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"default_acl": READ_ONLY[0]}, "a list of Acl"),
        ({"default_acl": []}, "an empty ACL"),
        ({"auth_data": ("digest", "ann:secret")}, "a list of pairs"),
        ({"auth_data": [("sasl", "ann:secret")]}, "login=Login"),
        ({"client_id": 5}, "a pair"),
    ],
)
def test_a_wrong_argument_is_refused_at_once(arguments, message):
    with pytest.raises((TypeError, ValueError), match=message):
        connect(**arguments)


async def test_a_session_is_continued_or_replaced(zookeeper):
    first = await connect(zookeeper).start()
    await first.create("/mine", ephemeral=True)
    client_id = first.session.id, first.session.password
    # Like the death of a process, this leaves the session behind.
    first._keeper._closing = True
    first._keeper._shut_down()
    await first.close()
    async with connect(zookeeper, client_id=client_id, session_timeout=5) as second:
        await asyncio.sleep(60)
        assert (await second.exists("/mine")).ephemeral_owner == second.session.id == client_id[0]
    third, states = connect(zookeeper, client_id=client_id), []
    third.on_state(states.append)
    async with third:
        assert states == [State.LOST, State.CONNECTED]
        assert third.session.id != client_id[0]


async def test_reconfig_does_not_split_a_string_into_characters(monkeypatch):
    zk = connect()
    monkeypatch.setattr(zk._requests, "submit", lambda code, body, *_, **__: ReconfigRequest.from_bytes(body))
    assert zk.reconfig(joining=None, leaving="12,3") == zk.reconfig(leaving=["12", "3"])


async def test_waits_of_recipes_take_a_timeout(zookeeper):
    async with connect(zookeeper) as zk, recipes.LockingQueue(zk, "/jobs") as jobs:
        barrier = recipes.Barrier(zk, "/barrier")
        await barrier.create()
        assert [await barrier.wait(5), await barrier.wait(0)] == [False, False]
        waiting = asyncio.ensure_future(barrier.wait(5))
        await barrier.remove()
        assert [await waiting, await barrier.wait(0), await barrier.wait()] == [True] * 3
        with pytest.raises(TimeoutError, match="no item within 5 s"):
            await jobs.take(timeout=5)
        await jobs.put(b"job")
        assert (await jobs.take(timeout=5)).data == b"job"
