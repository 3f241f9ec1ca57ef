"""The audit log: each change and each refusal is one line, with its client."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

import pytest

import corral
from corral.client.client import connect
from corral.testing import Server
from tests.support.quorum.members import members

if TYPE_CHECKING:
    from pathlib import Path


def lines(caplog: pytest.LogCaptureFixture) -> list[dict[str, str]]:
    written = [each for each in caplog.records if each.name == "corral.audit"]
    for each in written:
        assert (each.levelno == logging.ERROR) == each.getMessage().endswith("result=failure")
    return [dict(part.split("=", 1) for part in each.getMessage().split("\t")) for each in written]


def test_changes_and_refusals(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "corral.audit")

    async def main(server: Server) -> str:
        async with connect(server.address) as joe, connect(server.address) as other:
            await joe.add_auth("digest", "joe:j-secret")
            await joe.create("/a", acl=corral.CREATOR)
            await joe.set("/a", b"x")
            await joe.create("/a/n-", sequential=True, ephemeral=True)
            await joe.set_acl("/a", [corral.Acl("digest", "joe:aGFzaA==", "rw"), corral.Acl("world", "anyone", "r")])
            async with joe.transaction() as t:
                t.create("/forged\u2028line")
                t.set("/forged\u2028line", b"")
            with pytest.raises(corral.TransactionError):
                async with joe.transaction() as t:
                    t.delete("/nothing")
            for refused in (other.set("/a", b""), other.create("/a/b")):
                with pytest.raises(corral.NoAuthError):
                    await refused
            await other.create("/closed", acl=[corral.Acl("digest", "joe:none", "cdrwa")])
            with pytest.raises(corral.NoAuthError):
                await other.get("/closed")
            with pytest.raises(corral.AuthFailedError):
                await other.add_auth("unheard", "of")
            return str(joe.session)

    with Server(properties={"audit.enable": "true"}) as server:
        session = asyncio.run(main(server))
    written = lines(caplog)
    client = {"session": session, "user": "127.0.0.1,joe", "ip": "127.0.0.1"}
    assert written[0] == {"user": written[0]["user"], "operation": "serverStart", "result": "success"}
    done = [each for each in written if each.get("session") == session and each["user"] == client["user"]]
    assert done == [
        {**client, "operation": "create", "znode": "/a", "znode_type": "persistent", "result": "success"},
        {**client, "operation": "setData", "znode": "/a", "result": "success"},
        {
            **client,
            "operation": "create",
            "znode": "/a/n-0000000000",
            "znode_type": "ephemeral_sequential",
            "result": "success",
        },
        {**client, "operation": "setAcl", "znode": "/a", "acl": "digest:joe:rw,world:anyone:r", "result": "success"},
        {
            **client,
            "operation": "create",
            "znode": "/forged\\u2028line",
            "znode_type": "persistent",
            "result": "success",
        },
        {**client, "operation": "setData", "znode": "/forged\\u2028line", "result": "success"},
        {**client, "operation": "multiOperation", "result": "failure"},
    ]
    refused = [(each["operation"], each.get("znode")) for each in written if each["result"] == "failure"]
    assert refused == [
        ("multiOperation", None),
        ("setData", "/a"),
        ("create", "/a/b"),
        ("getData", "/closed"),
        ("login", None),
    ]
    ended = [each for each in written if each["operation"].startswith("ephemeral")]
    assert [(each["session"], each["znode"]) for each in ended] == [(session, "/a/n-0000000000")]
    assert "j-secret" not in caplog.text
    assert "aGFzaA==" not in caplog.text


def test_the_member_of_a_client_writes_its_lines(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Each member logs the znodes that the end of a session deletes, as Apache's servers do."""
    caplog.set_level(logging.INFO, "corral.audit")

    async def main() -> None:
        async with members(tmp_path, 3, **{"audit.enable": "true"}) as them:
            await them.start(1, 2, 3)
            await them.serving()
            leader = await them.leader()
            follower = next(sid for sid in them.peers if sid != leader)
            async with connect(them.hosts(follower)) as zk:
                await zk.create("/a", ephemeral=True)
                with pytest.raises(corral.NodeExistsError):
                    await zk.create("/a")
            await them.trees()

    asyncio.run(main())
    written = [(each["operation"], each["result"]) for each in lines(caplog) if each.get("znode") == "/a"]
    ended = "ephemeralZNodeDeletionOnSessionCloseOrExpire"
    assert written == [("create", "success"), ("create", "failure"), *[(ended, "success")] * 3]
