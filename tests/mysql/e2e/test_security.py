"""The replicator logs in at the coordination service, and keeps strangers away from its tasks."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from click.testing import CliRunner

from corral import client
from corral.cli.replicator.tasks import task
from corral.testing import Server
from tests.support.cli.recommendations import follow, message_of

if TYPE_CHECKING:
    from pathlib import Path

MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required"


def test_tasks_belong_to_the_identities_in_the_acl(tmp_path: Path) -> None:
    (tmp_path / "server.conf").write_text(f'Server {{ {MODULE} user_ann="a" user_bob="b"; }};')
    for user in ("ann", "bob"):
        (tmp_path / f"{user}.conf").write_text(f'Client {{ {MODULE} username="{user}" password="{user[0]}"; }};')
        (tmp_path / user).write_text(f"java.security.auth.login.config={tmp_path / user}.conf")
    (tmp_path / "tasks.toml").write_text("[tasks.shop]\nsource = {}\ntarget = {}")
    properties = {
        "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "java.security.auth.login.config": str(tmp_path / "server.conf"),
    }
    with Server(properties=properties) as server:

        def run(user: str | None, *arguments: str) -> str:
            options = ["--zookeeper", server.address, "--key-file", str(tmp_path / "key")]
            options += ["--client-configuration", str(tmp_path / user)] if user else []
            return CliRunner().invoke(task, [*arguments, *options], catch_exceptions=False).output

        async def identities() -> set[frozenset[str]]:
            async with client.connect(server.address, properties=tmp_path / "ann") as zk:
                paths = [path async for path, _ in zk.walk("/mysql_replicator")]
                return {frozenset(each.id for each in (await zk.get_acl(path)).acl) for path in paths}

        assert run("ann", "create", str(tmp_path / "tasks.toml")) == "shop: created\n"
        for stranger in (None, "bob"):
            assert "refuses this client" in run(stranger, "stop", "shop")
        both, done = ["sasl:ann:cdrwa", "sasl:bob:cdrwa"], "The ACL of 3 znodes is set.\n"
        assert follow(run("bob", "stop", "shop"), "replicator", both, tmp_path / "ann") == done
        logged = message_of("ops/replicator.py", "replicator")
        assert follow(logged, "replicator", both, server.address, tmp_path / "bob") == done
        assert run("bob", "stop", "shop") == "shop: stopped\n"
        assert asyncio.run(identities()) == {frozenset({"ann", "bob"})}
