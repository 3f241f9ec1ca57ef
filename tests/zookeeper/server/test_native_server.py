"""The compiled module against the Python code: two servers get the same random requests and must do the same.

Compared are all bytes that clients receive, in their order, the bytes of the log, the tree, and the server's figures.
"""

from __future__ import annotations

import asyncio
import random
import struct
from typing import TYPE_CHECKING, Any, Final

import pytest

from corral.jute.errors import ErrorCode
from corral.jute.ops import OpCode
from corral.jute.owner import OwnerRules
from corral.jute.records import (
    Acl,
    AuthPacket,
    Id,
    MultiHeader,
    PathTypeRequest,
    PathVersionRequest,
    PathWatchRequest,
    SetDataRequest,
)
from corral.system.native import NATIVE
from corral.zookeeper.server import connection
from corral.zookeeper.storage import replay
from corral.zookeeper.storage.txnlog import LogReader
from corral.zookeeper.tree.datatree import DataTree
from tests.support.zookeeper.in_process import Client, create
from tests.support.zookeeper.random_requests import (
    ApplicationRequests,
    Requests,
    SentTogether,
    Step,
    picture_of,
    run,
    serving,
    use_python,
)

if TYPE_CHECKING:
    from pathlib import Path


pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no compiled module")

STEPS: Final = 60


def make_steps(seed: int, clients: int) -> list[Step]:
    chance = random.Random(seed)
    plain = chance.choice((0.5, 0.9, 0.97, 1.0))
    requests = Requests(chance, plain) if seed < 12 else ApplicationRequests(chance, 0.3)
    steps: list[Step] = []
    for _ in range(STEPS):
        client, turns = chance.randrange(clients), chance.choice((0, 0, 1, 2, 5, 20))
        if chance.random() < 0.03:
            steps.append((client, chance.choice(("close", "hang up")), b"", turns))
            continue
        sent = requests.frames()
        cut = chance.randrange(len(sent)) if chance.random() < 0.2 else len(sent)
        steps.append((client, "send", sent[:cut], turns if cut == len(sent) else 0))
        if cut < len(sent):
            steps.append((client, "send", sent[cut:], turns))
    return steps


@pytest.mark.parametrize("seed", range(20))
def test_compiled_server_does_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    clients = 1 + seed % 4
    steps = make_steps(seed, clients)
    served = 0

    def serve(*args: Any) -> tuple[int, ...]:
        nonlocal served
        result: tuple[int, ...] = NATIVE.serve(*args)
        served += result[1]
        return result

    monkeypatch.setattr(connection, "_serve_plain", serve)
    with_module = asyncio.run(run(tmp_path / "compiled", steps, clients, seed))
    assert served
    by_sockets = None
    if hasattr(NATIVE, "ClientSockets"):
        together = SentTogether()
        by_sockets = asyncio.run(run(tmp_path / "sockets", steps, clients, seed, together))
        assert together.served
    use_python(monkeypatch)
    in_python = asyncio.run(run(tmp_path / "python", steps, clients, seed))
    for compiled in (with_module, by_sockets or in_python):
        assert compiled[0] == in_python[0]
        assert compiled[1] == in_python[1]
        assert compiled[2] == in_python[2]


async def test_multis_watches_and_acls_stay_in_the_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python would do the same, only slower, so no comparison shows that."""
    own = [Acl(31, Id("auth", ""))]
    parts = [
        (OpCode.CHECK, PathVersionRequest(b"/a", 0)),
        (OpCode.CREATE, create(b"/a/b", acl=own)),
        (OpCode.SET_DATA, SetDataRequest(b"/a", b"x", 0)),
        (OpCode.DELETE, PathVersionRequest(b"/a/b", 0)),
    ]
    multi = b"".join(MultiHeader(op, False, -1).to_bytes() + record.to_bytes() for op, record in parts)

    async with serving(tmp_path, seed=0) as server:
        owner, stranger = Client(server), Client(server)
        await owner.connect()
        await stranger.connect()
        await owner.ask(OpCode.AUTH, AuthPacket(0, "digest", b"ann:secret"))
        await stranger.ask(OpCode.ADD_WATCH, PathTypeRequest(b"/a", 1))
        with monkeypatch.context() as patch:
            patch.delattr(connection.Connection, "serve_request")
            patch.delattr(connection.Connection, "deliver")
            patch.delattr(DataTree, "_apply_one")
            replies = await owner.ask_all(
                [
                    (1, OpCode.CREATE, create(b"/a", acl=own)),
                    (2, OpCode.GET_DATA, PathWatchRequest(b"/a", True)),
                    (3, OpCode.GET_CHILDREN2, PathWatchRequest(b"/a", True)),
                    (4, OpCode.EXISTS, PathWatchRequest(b"/a/b", True)),
                    (5, OpCode.MULTI, multi + MultiHeader(-1, True, -1).to_bytes()),
                ]
            )
        assert [reply.xid for reply in replies] == [1, 2, 3, 4, -1, -1, -1, 5]
        assert [reply.error for reply in replies] == [0, 0, 0, ErrorCode.NO_NODE, 0, 0, 0, 0]
        assert stranger.take_replies() == []
        assert (await stranger.ask(OpCode.GET_DATA, PathWatchRequest(b"/a", False))).error == ErrorCode.NO_AUTH


async def test_long_identities_are_not_kept_in_the_cache_of_acls(tmp_path: Path) -> None:
    """The cache outlives the connection, and is filled before any permission is checked."""

    async with serving(tmp_path, seed=0) as server:
        client = Client(server)
        await client.connect()
        await client.ask(OpCode.AUTH, AuthPacket(0, "digest", b"a" * 2000 + b":secret"))
        acl = [Acl(31, Id("auth", ""))]
        assert (await client.ask(OpCode.CREATE, create(b"/a/b", acl=acl))).error == ErrorCode.NO_NODE
        assert (await client.ask(OpCode.CREATE, create(b"/a", acl=acl))).error == ErrorCode.OK
        assert server.access.completed.cache_info().currsize == 0


async def test_a_multi_whose_acls_expand_too_far_fails_as_a_whole(tmp_path: Path) -> None:
    """No follower would accept its proposal, and the leader would lose its quorum."""
    acl = [Acl(perms, Id("auth", "")) for perms in range(32)]
    part = MultiHeader(OpCode.CREATE, False, -1).to_bytes() + create(b"/n", flags=2, acl=acl).to_bytes()

    async with serving(tmp_path, seed=0) as server:
        client = Client(server)
        await client.connect()
        await client.ask(OpCode.AUTH, AuthPacket(0, "digest", b"a" * 900 + b":secret"))
        reply = await client.ask(OpCode.MULTI, part * 600 + MultiHeader(-1, True, -1).to_bytes())
        assert MultiHeader(-1, False, ErrorCode.INVALID_ACL).to_bytes() in reply.body
        assert (await client.ask(OpCode.CREATE, create(b"/n", flags=2))).body.endswith(b"/n0000000000")


def damaged(entry: bytes, chance: random.Random) -> bytes:
    out = bytearray(entry)
    for _ in range(chance.randrange(1, 4)):
        position = chance.randrange(28, len(out))
        out[position] = chance.choice((0, 1, 0x7F, 0x80, 0xFF, chance.randrange(256)))
    return bytes(out[: chance.choice((len(out), len(out), chance.randrange(32, len(out) + 1)))])


@pytest.mark.parametrize("seed", range(20))
def test_replaying_a_log_does_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    clients = 1 + seed % 4
    asyncio.run(run(tmp_path, make_steps(seed, clients), clients, seed))
    entries = [entry for path in sorted(tmp_path.rglob("log.*")) for entry in LogReader(path)]
    assert entries
    # As after a snapshot that was taken while the tree changed, some transactions come twice.
    chance = random.Random(seed)
    entries = [each for entry in entries for each in [entry] * chance.choice((1, 1, 1, 2))]
    if seed % 12 >= 6:
        entries = [(zxid, damaged(entry, chance) if chance.random() < 0.2 else entry) for zxid, entry in entries]

    def apply(tree: DataTree, zxid: int, entry: bytes) -> Any:
        try:
            return replay.apply_entry(tree, zxid, entry)
        except (struct.error, ValueError, IndexError) as error:
            return type(error)

    def replay_all() -> list[Any]:
        tree = DataTree(OwnerRules(extended_types=True))
        tree.notes_changes = seed % 2 == 0
        tree.keeps_digest = seed % 3 != 2
        results = [(apply(tree, *entry), list(tree.changes), tree.changes.clear()) for entry in entries]
        return [*results, picture_of(tree)]

    compiled = replay_all()
    monkeypatch.setattr(replay, "_apply_plain", None)
    in_python = replay_all()
    for index, (one, other) in enumerate(zip(compiled, in_python, strict=True)):
        assert one == other, index


async def test_the_root_has_one_checksum_under_both_names(tmp_path: Path) -> None:
    async with serving(tmp_path, seed=0) as server:
        client = Client(server)
        await client.connect()
        await client.ask(OpCode.DELETE, PathVersionRequest(b"//a", -1))
        await client.ask(OpCode.CREATE, create(b"/a"))
        digest = server.tree.digest
        server.tree.recompute_digest()
        assert server.tree.digest == digest
