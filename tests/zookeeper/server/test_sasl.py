"""Logins with SASL on the client port, and the settings for them."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

import pytest

from corral.jute.errors import ErrorCode
from corral.jute.ops import OpCode
from corral.jute.records import Acl, GetSaslRequest, Id, PathWatchRequest, SetSaslResponse
from corral.sasl.digest_md5 import DigestClient
from corral.system.settings.errors import ConfigError
from corral.zookeeper.server.config import AuthConfig, from_properties
from corral.zookeeper.server.config.sasl import SaslConfig
from tests.support.zookeeper.in_process import Client, Reply, create, serving

if TYPE_CHECKING:
    from pathlib import Path

USERS = SaslConfig(passwords={"alice": "s3cret", "root": "r00t"}, super_users=frozenset({"root"}))
READ = PathWatchRequest(b"/closed", False)


async def log_in(client: Client, user: str, password: str) -> Reply:
    """Returns the last reply."""
    exchange = DigestClient(user, password, service="zookeeper", host="zk-sasl-md5", nonce="C")
    token = exchange.answer(b"")
    while True:
        reply = await client.ask(OpCode.SASL, GetSaslRequest(token))
        answer = SetSaslResponse.from_bytes(reply.body).token
        if answer is None:
            return reply
        token = exchange.answer(answer)
        if exchange.is_done:
            return reply


async def test_acls_with_users(tmp_path: Path) -> None:
    async with serving(tmp_path, auth=AuthConfig(sasl=USERS, any_sasl_user="any")) as server:
        client = Client(server)
        await client.connect()
        for_alice = [Acl(31, Id("sasl", "alice"))]
        assert (await client.ask(OpCode.CREATE, create(b"/closed", acl=for_alice))).error == 0
        assert (await client.ask(OpCode.GET_DATA, READ)).error == ErrorCode.NO_AUTH
        reply = await log_in(client, "alice", "s3cret")
        assert (reply.error, reply.zxid) == (0, 0)
        assert (await client.ask(OpCode.GET_DATA, READ)).error == 0
        assert client.connection.identities == [("ip", "127.0.0.1"), ("sasl", "alice")]
        for_all = [Acl(31, Id("sasl", "any"))]
        assert (await client.ask(OpCode.CREATE, create(b"/users", acl=for_all))).error == 0
        assert (await client.ask(OpCode.GET_DATA, PathWatchRequest(b"/users", False))).error == 0
        wrong = [Acl(31, Id("sasl", "a/b/c@d"))]
        assert (await client.ask(OpCode.CREATE, create(b"/x", acl=wrong))).error == ErrorCode.INVALID_ACL

        root = Client(server)
        await root.connect()
        assert (await log_in(root, "root", "r00t")).error == 0
        assert (await root.ask(OpCode.GET_DATA, READ)).error == 0


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({}, ErrorCode.AUTH_FAILED),
        ({"session_require_client_sasl_auth": True}, ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH),
        ({"allow_sasl_failed_clients": True}, ErrorCode.OK),
    ],
)
def test_a_wrong_password(
    tmp_path: Path, settings: dict[str, bool], code: ErrorCode, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        async with serving(tmp_path, auth=AuthConfig(sasl=USERS, **settings)) as server:
            client = Client(server)
            await client.connect()
            reply = await log_in(client, "alice", "wr0ng")
            assert (reply.error, reply.body) == (code, b"\xff\xff\xff\xff")
            assert client.closed == (code != ErrorCode.OK)
            assert client.connection.identities == [("ip", "127.0.0.1")]
            assert server.stats.auth_failed == 1

    with caplog.at_level(logging.DEBUG):
        asyncio.run(scenario())
    assert "the password of user 'alice' is wrong" in caplog.text
    assert "s3cret" not in caplog.text


async def test_a_login_beyond_the_limit_of_identities_is_refused(tmp_path: Path) -> None:
    async with serving(tmp_path, auth=AuthConfig(sasl=USERS)) as server:
        client = Client(server)
        await client.connect()
        client.connection.identities += [("digest", f"{number}:x") for number in range(999)]
        assert (await log_in(client, "alice", "s3cret")).error == ErrorCode.AUTH_FAILED


async def test_clients_without_a_login_are_kept_out(tmp_path: Path) -> None:
    auth = AuthConfig(sasl=USERS, session_require_client_sasl_auth=True)
    async with serving(tmp_path, auth=auth) as server:
        client = Client(server)
        await client.connect()
        reply = await client.ask(OpCode.GET_DATA, PathWatchRequest(b"/", False))
        assert reply.error == ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH
        assert client.closed
        client = Client(server)
        await client.connect()
        assert (await log_in(client, "alice", "s3cret")).error == 0
        assert (await client.ask(OpCode.GET_DATA, PathWatchRequest(b"/", False))).error == 0


async def test_without_users_the_client_goes_on(tmp_path: Path) -> None:
    async with serving(tmp_path) as server:
        client = Client(server)
        await client.connect()
        reply = await log_in(client, "alice", "s3cret")
        assert (reply.error, reply.body) == (0, b"\xff\xff\xff\xff")
        assert not client.closed


JAAS = """
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_super="old" user_alice="s3cret"; };
Other { com.example.OwnModule required; };
"""


def test_settings(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path = tmp_path / "jaas.conf"
    path.write_text(JAAS)
    path.chmod(0o600)

    def configured(**settings: str) -> AuthConfig:
        given = {"java.security.auth.login.config": str(path), "dataDir": str(tmp_path), "clientPort": "0"}
        return from_properties(given | {key.replace("_", "."): text for key, text in settings.items()}).auth

    auth = configured(
        superUser="alice",
        superUser_1="super",
        SASLAuthenticationProvider_superPassword="new",
        sessionRequireClientSASLAuth="true",
    )
    assert auth.sasl == SaslConfig(
        passwords={"super": "new", "alice": "s3cret"}, super_users=frozenset({"alice", "super"})
    )
    assert auth.enforce_auth_enabled
    assert auth.enforce_auth_schemes == {"sasl"}
    assert "s3cret" not in repr(auth)
    assert caplog.text == ""

    path.chmod(0o644)
    with pytest.raises(ConfigError, match="OwnModule is not supported yet"):
        configured(sasl_serverconfig="Other")
    assert configured(sasl_serverconfig="None").sasl is None
    assert "has no section None" in caplog.text
    configured()
    assert f"every user of this machine can read it; try: chmod o-r {path}" in caplog.text
    assert "s3cret" not in caplog.text

    path.write_text("Server {")
    with pytest.raises(ConfigError, match=r"jaas\.conf, line 1: the class of a login module is missing"):
        configured()
    path.unlink()
    with pytest.raises(ConfigError, match=r"cannot read .*jaas\.conf: No such file"):
        configured()
