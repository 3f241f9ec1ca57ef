"""ClickHouse Keeper's extensions under the embedded ClickHouse, and beside Apache's servers."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest

import corral
import corral.sync
from corral.client.errors import UnimplementedError
from corral.jute.keeper import WRITE_FEATURES, KeeperFeature, KeeperOp
from corral.testing import Ensemble, Server
from corral.zookeeper.server import keeper_reads
from corral.zookeeper.tree import multi
from corral.zookeeper.tree.keeper_txns import label
from tests.support.interop.mixed_ensemble import mixed, trees
from tests.support.interop.peers import PEERS
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_PROGRAM = """
import json, sys
from chdb.session import Session
session = Session("db?config-file=config.xml")
for line in sys.stdin:
    try:
        result = session.query(line, "CSV").bytes().decode().strip()
    except Exception as error:
        result = f"error: {error}"
    print(json.dumps(result), flush=True)
"""


@contextmanager
def clickhouse(directory: Path, addresses: list[str]) -> Iterator[Callable[[str], str]]:
    """Runs statements in a ClickHouse that prefers the first of ``addresses``."""
    nodes = "".join("<node><host>{}</host><port>{}</port></node>".format(*each.split(":")) for each in addresses)
    (directory / "config.xml").write_text(
        f"<clickhouse><zookeeper>{nodes}<zookeeper_load_balancing>in_order</zookeeper_load_balancing>"
        "<operation_timeout_ms>30000</operation_timeout_ms><connection_timeout_ms>30000</connection_timeout_ms>"
        "</zookeeper><keeper_map_path_prefix>/maps</keeper_map_path_prefix></clickhouse>"
    )
    environment = os.environ | {"PYTHONPATH": str(PEERS / "chdb")}
    with subprocess.Popen(
        [sys.executable, "-c", _PROGRAM],
        cwd=directory,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:

        def query(statement: str) -> str:
            assert process.stdout is not None
            print(statement, file=process.stdin, flush=True)
            return str(json.loads(process.stdout.readline()))

        try:
            yield query
        finally:
            process.kill()


def test_clickhouse_uses_the_extensions_through_kills_of_the_leader(tmp_path: Path) -> None:
    with Ensemble(3, tickTime=6000) as ensemble, patch.object(multi, "label", wraps=label) as labelled:
        leader = ensemble.leader()
        addresses = [ensemble.addresses[sid] for sid in sorted(ensemble.voters, key=lambda sid: sid != leader)]
        with clickhouse(tmp_path, addresses) as query:
            assert query("CREATE TABLE m (k UInt64, v String) ENGINE = KeeperMap('/m') PRIMARY KEY k") == ""
            assert query("INSERT INTO m SELECT number, 'a' FROM numbers(50)") == ""
            # The first kill hits ClickHouse's own server.
            for kill in range(2):
                ensemble.kill(leader)
                ensemble.wait_until_serving()
                wait_until(lambda: query("SELECT count() FROM m WHERE k IN (1, 2, 999)") == "2", "a multi-read")
                labelled.reset_mock()
                assert query(f"ALTER TABLE m UPDATE v = 'b' WHERE k = {kill} SETTINGS keeper_map_strict_mode = 1") == ""
                assert query("SELECT count(), countIf(v = 'b') FROM m") == f"50,{kill + 1}"
                assert query("SELECT generateSerialID('ids')") == str(kill)
                assert query(f"CREATE TABLE n{kill} AS m ENGINE = KeeperMap('/n{kill}') PRIMARY KEY k") == ""
                assert query("CREATE TABLE r (k UInt64) ENGINE = ReplicatedMergeTree('/r', 'one') ORDER BY k") == ""
                assert query("DROP TABLE r SYNC") == ""
                used = {call.args[0] for call in labelled.call_args_list}
                assert used >= {KeeperOp.CREATE_IF_NOT_EXISTS, KeeperOp.REMOVE_RECURSIVE}
                ensemble.restart(leader)
                ensemble.wait_until_serving()
                leader = ensemble.leader()
                assert "/r" not in ensemble.tree(leader)


@pytest.mark.parametrize(
    "flags", [sum(KeeperFeature), *(pytest.param(flags, marks=pytest.mark.soak) for flags in (0, *KeeperFeature))]
)
def test_no_flag_breaks_a_statement_at_a_real_size(tmp_path: Path, flags: int) -> None:
    """One request with all keys exceeds jute.maxbuffer, and so do the paths of the table when it is dropped."""
    key = "concat('https://shop.example/', repeat('p', 160), toString(number + {}))"
    with (
        patch.object(keeper_reads, "_OFFERED", flags),
        Server() as server,
        clickhouse(tmp_path, [str(server.address)]) as query,
    ):
        assert query("SET max_threads = 2") == ""
        for end in ("TRUNCATE TABLE m", "DROP TABLE m SYNC"):
            assert (
                query("CREATE TABLE IF NOT EXISTS m (k String, v UInt8) ENGINE = KeeperMap('/m') PRIMARY KEY k") == ""
            )
            for first in range(0, 10_000, 1000):
                assert query(f"INSERT INTO m SELECT {key.format(first)}, 1 FROM numbers(1000)") == ""
            assert query("SELECT count(), max(v) FROM m") == "10000,1"
            assert query(f"SELECT count() FROM m WHERE k IN (SELECT {key.format(5000)} FROM numbers(10000))") == "5000"
            assert query(end) == ""
        with corral.sync.connect(server.address) as zk:
            assert zk.exists("/maps/m") is None


async def test_apache_reads_the_transactions_and_ends_the_offer_as_a_voter(tmp_path: Path) -> None:
    async with mixed(tmp_path, "CCC") as them:
        await them.start(1, 2, 3)
        await them.serving()
        leader = await them.leader()
        kept, replaced = {1, 2, 3} - {leader}
        async with corral.connect(them.hosts(kept), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
            await zk.ensure("/a/b/c")
            async with zk.transaction() as transaction:
                transaction.delete_tree("/a/b")
                transaction.check_absent("/a/b")
                transaction.create_if_absent("/a/new")
            await them.stop(replaced)
            assert WRITE_FEATURES in await zk.keeper_features()
            disconnected = asyncio.create_task(zk.suspended())
            them.kinds[replaced] = "A"
            await them.start(replaced)
            await disconnected
            assert not WRITE_FEATURES & await zk.keeper_features()
            assert await zk.get_descendants("/a") == ["/a/new"]
            with pytest.raises(UnimplementedError):
                async with zk.transaction() as transaction:
                    transaction.try_delete("/a/new")
            while await them.mode(replaced) == "down":
                await asyncio.sleep(0.05)
            first, *others = await trees(them)
            assert others == [first, first]
