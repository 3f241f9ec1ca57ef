"""The compiled module against the Python code: two servers get the same random requests and must do the same.

Compared are all bytes that clients receive, in their order, the bytes of the log, the tree, and the server's figures.
"""

from __future__ import annotations

import asyncio
import random
import struct
from typing import TYPE_CHECKING, Any, Final

import pytest

from corral.jute.ops import OpCode
from corral.jute.owner import OwnerRules
from corral.jute.records import (
    PathVersionRequest,
)
from corral.system.native import NATIVE
from corral.zookeeper.server import connection, pipeline
from corral.zookeeper.storage import replay
from corral.zookeeper.storage.txnlog import LogReader
from corral.zookeeper.storage.txnlog import format as log_format
from corral.zookeeper.tree.datatree import DataTree
from tests.support.zookeeper.in_process import Client, create
from tests.support.zookeeper.random_requests import (
    Requests,
    SentTogether,
    Step,
    picture_of,
    run,
    serving,
)

if TYPE_CHECKING:
    from pathlib import Path


pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no compiled module")

STEPS: Final = 60


def make_steps(seed: int, clients: int) -> list[Step]:
    chance = random.Random(seed)
    requests = Requests(chance, chance.choice((0.5, 0.9, 0.97, 1.0)))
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


@pytest.mark.parametrize("seed", range(12))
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
    monkeypatch.setattr(connection, "_serve_plain", None)
    monkeypatch.setattr(connection, "_flush_plain", None)
    monkeypatch.setattr(pipeline, "_apply_plain", None)
    monkeypatch.setattr(pipeline, "flush_all", pipeline._flush_all)
    monkeypatch.setattr(log_format, "NATIVE", None)
    in_python = asyncio.run(run(tmp_path / "python", steps, clients, seed))
    for compiled in (with_module, by_sockets or in_python):
        assert compiled[0] == in_python[0]
        assert compiled[1] == in_python[1]
        assert compiled[2] == in_python[2]


def damaged(entry: bytes, chance: random.Random) -> bytes:
    out = bytearray(entry)
    for _ in range(chance.randrange(1, 4)):
        position = chance.randrange(28, len(out))
        out[position] = chance.choice((0, 1, 0x7F, 0x80, 0xFF, chance.randrange(256)))
    return bytes(out[: chance.choice((len(out), len(out), chance.randrange(32, len(out) + 1)))])


@pytest.mark.parametrize("seed", range(12))
def test_replaying_a_log_does_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    clients = 1 + seed % 4
    asyncio.run(run(tmp_path, make_steps(seed, clients), clients, seed))
    entries = [entry for path in sorted(tmp_path.rglob("log.*")) for entry in LogReader(path)]
    assert entries
    # As after a snapshot that was taken while the tree changed, some transactions come twice.
    chance = random.Random(seed)
    entries = [each for entry in entries for each in [entry] * chance.choice((1, 1, 1, 2))]
    if seed >= 6:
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


def test_the_root_has_one_checksum_under_both_names(tmp_path: Path) -> None:
    async def run() -> None:
        async with serving(tmp_path, seed=0) as server:
            client = Client(server)
            await client.connect()
            await client.ask(OpCode.DELETE, PathVersionRequest(b"//a", -1))
            await client.ask(OpCode.CREATE, create(b"/a"))
            digest = server.tree.digest
            server.tree.recompute_digest()
            assert server.tree.digest == digest

    asyncio.run(run())
