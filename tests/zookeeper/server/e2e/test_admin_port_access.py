"""The admin port tells and does no more than the client port would for the same caller."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

import corral
from corral.console.errors import ConsoleError
from corral.console.members import Member
from corral.system.http.client import fetch
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import client_context as client_tls
from corral.zookeeper.program import make_program
from corral.zookeeper.server.admin import commands, own_commands
from corral.zookeeper.server.admin.callers import anonymous_caller
from corral.zookeeper.server.authentication import digest_id
from corral.zookeeper.server.config import from_properties
from tests.support.certificates import client_context, stranger, write_pem, write_trust
from tests.support.kafka.running_broker import KafkaConnection, running_broker
from tests.support.zookeeper.admin_port import get, settings

EVERY = {*commands.names(), *own_commands.READING, "snapshot"}
ADA, SUPER = "digest ada:a-secret", "digest super:s-secret"


@asynccontextmanager
async def running(directory, given, without=()):
    common = {
        "admin.rateLimiterIntervalInMS": "0",
        "DigestAuthenticationProvider.superDigest": digest_id(b"super:s-secret"),
    }
    properties = {
        key: text for key, text in settings(directory / "data", **common, **given).items() if key not in without
    }
    server = make_program(from_properties(properties))
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def ask(server, path, login=None, body=None, tls=None):
    url = f"{'https' if tls else 'http'}://127.0.0.1:{server.admin_ports.ports[0]}{path}"
    headers = {"Authorization": login} if login else {}
    return await asyncio.to_thread(fetch, url, body, headers, timeout_s=60, max_bytes=1 << 20, context=tls)


async def allowed(server, login=None, tls=None):
    """The commands that are not refused."""
    statuses = {name: (await ask(server, f"/commands/{name}?path=/", login, tls=tls)).status for name in EVERY}
    assert set(statuses.values()) <= {200, 401, 403}
    return {name for name, status in statuses.items() if status == 200}


def test_a_server_that_requires_sasl(tmp_path):
    jaas = tmp_path / "jaas.conf"
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    jaas.write_text(f'Server {{ {module} required user_ada="a-secret" user_root="r-secret"; }};')
    given = {"java.security.auth.login.config": str(jaas), "sessionRequireClientSASLAuth": "true", "superUser": "root"}
    (tmp_path / "token").write_text("t-secret")
    given["admin.metricsTokenFile"] = str(tmp_path / "token")

    async def main():
        async with running(tmp_path, given | {"4lw.commands.whitelist": "mntr"}) as server:
            words = {"ruok", "server_stats", "monitor"}
            for login in (None, "ip", "digest nobody:nothing", SUPER):
                assert await allowed(server, login) == words, login
                assert (await ask(server, "/commands/restore", login, b"x")).status in (401, 403)
            assert await allowed(server, "sasl ada:wrong") == set()
            assert await allowed(server, "sasl ada:a-secret") == words | {"history", "snapshot"}
            assert await allowed(server, "sasl root:r-secret") == EVERY
            assert [(await ask(server, path)).status for path in ("/livez", "/readyz", "/metrics")] == [200] * 3
            async with corral.connect(f"127.0.0.1:{server.port}", login=corral.Login("ada", "a-secret")) as zk:
                await zk.create("/payroll")
            assert b"payroll" not in (await ask(server, "/metrics")).body
            assert b"payroll" in (await ask(server, "/metrics", "sasl ada:a-secret")).body
            assert b"payroll" in (await ask(server, "/metrics", "Bearer t-secret")).body
            assert b"payroll" not in (await ask(server, "/metrics", "Bearer wrong")).successful_body()
            assert await allowed(server, "Bearer t-secret") <= words
            # A console beside the server, without users.
            caller = anonymous_caller(server.config, "127.0.0.1")
            for name in ("history", "dump", "identities", "end_session"):
                result = await own_commands.run(server.subject, name, {"path": "/", "id": "1"}, caller, may_change=True)
                assert result["error"] == commands.NOT_AUTHORIZED

    asyncio.run(main())


def test_a_server_that_requires_certificates(tmp_path):
    store, trust = str(write_pem(tmp_path / "server.pem", "CN=server")), write_trust(tmp_path / "ca.pem")
    both = tmp_path / "both.pem"
    both.write_bytes(trust.read_bytes() + stranger().certificate_pem)
    given = {
        "secureClientPort": "0",
        "secureClientPortAddress": "127.0.0.1",
        "ssl.keyStore.location": store,
        "ssl.trustStore.location": str(trust),
        "ssl.quorum.keyStore.location": store,
        "ssl.quorum.trustStore.location": str(both),
        "admin.portUnification": "true",
        "X509AuthenticationProvider.superUser": "CN=admin",
    }

    def context(subject, signer=None):
        return client_context(tmp_path, write_pem(tmp_path / "own.pem", subject, signer))

    async def main():
        async with running(tmp_path, given, without=("clientPort", "clientPortAddress")) as server:
            async with corral.connect(f"127.0.0.1:{server.port}", ssl=context("CN=admin")) as zk:
                await zk.set_acl("/", corral.CREATOR)
            assert await allowed(server, SUPER) == {"ruok"}
            assert await allowed(server, SUPER, client_context(tmp_path)) == {"ruok"}
            # The authority of the ensemble's members is not that of the clients.
            assert await allowed(server, "ip", context("CN=admin", stranger())) == {"ruok"}
            assert await allowed(server, "x509", context("CN=alice")) == {"ruok", "server_stats"}
            assert await allowed(server, "x509", context("CN=admin")) == EVERY
            assert (await ask(server, "/readyz", tls=client_context(tmp_path))).status == 200

            port = server.admin_ports.ports[0]
            assert (await Member("127.0.0.1", 1, admin_port=port, admin_tls=context("CN=admin")).ask("disks"))["disks"]
            with pytest.raises(ConsoleError, match="CERTIFICATE_VERIFY_FAILED"):
                await Member("127.0.0.1", 1, admin_port=port, admin_tls=client_tls()).ask("disks")

    asyncio.run(main())


async def test_acls_hold_on_a_server_that_serves_everybody(tmp_path):
    async with running(tmp_path, {}) as server, corral.connect(f"127.0.0.1:{server.port}") as zk:
        assert await allowed(server, "digest nobody:nothing") == EVERY
        await zk.add_auth("digest", "ada:a-secret")
        await zk.create("/open", b"1", ephemeral=True)
        await zk.create("/closed", b"was open once")
        await zk.set_acl("/closed", corral.CREATOR)
        await zk.create("/closed/lock", ephemeral=True)
        await zk.create("/gone", b"1", acl=corral.CREATOR)
        await zk.delete("/gone")
        await zk.create("/shown", acl=[*corral.CREATOR, corral.Acl("world", "anyone", "r")])
        for path in ("/open", "/closed/lock"):
            await zk.get(path, watch=lambda _: None)

        for name in ("dump", "watches", "watches_by_path"):
            anonymous, own = [(await ask(server, f"/commands/{name}", login)).body for login in (None, ADA)]
            assert (b"/open" in anonymous, b"/closed" in anonymous, b"/closed/lock" in own) == (True, False, True)
        for path in ("/closed", "/gone"):
            statuses = [(await ask(server, f"/commands/history?path={path}", who)).status for who in (None, ADA)]
            assert statuses == [403, 200]
        (created,) = json.loads((await ask(server, "/commands/history?path=/shown")).body)["changes"]
        assert [name for _, scheme, name in created["acl"] if scheme == "digest"] == ["ada:x"]

        # All permissions on / are not enough: anybody can get them while / has its first ACL.
        snapshot = await ask(server, "/commands/snapshot", SUPER)
        assert (snapshot.status, (await ask(server, "/commands/snapshot", ADA)).status) == (200, 200)
        assert (await ask(server, "/commands/snapshot", "digest nobody:nothing")).status == 403
        assert (await ask(server, "/commands/restore", "digest nobody:nothing", snapshot.body)).status == 403

        caller, query = anonymous_caller(server.config, "127.0.0.1"), {"id": f"{zk.session.id % (1 << 64):x}"}
        result = await own_commands.run(server.subject, "end_session", query, caller, may_change=True)
        assert "ACLs protect" in result["error"]


def test_a_client_port_on_loopback_keeps_data_from_other_machines(tmp_path):
    config = from_properties(settings(tmp_path))
    assert [anonymous_caller(config, peer).has_session for peer in ("127.0.0.1", "192.0.2.1")] == [True, False]


def test_client_certificates_need_https(tmp_path):
    with pytest.raises(ConfigError, match=r"needs admin\.forceHttps"):
        from_properties(settings(tmp_path, **{"admin.needClientAuth": "true"}))


@pytest.mark.parametrize("shows_names", [False, True])
def test_metrics_of_a_broker_with_an_authorizer(tmp_path, shows_names):
    given = {
        "authorizer_class_name": "kafka.security.authorizer.AclAuthorizer",
        "super_users": "User:ANONYMOUS",
        "admin_server_port": 0,
        "admin_server_metrics_show_names": str(shows_names).lower(),
        "admin_server_metrics_token_file": str(token := tmp_path / "token"),
    }

    async def has_names(port, sent):
        url, headers = f"http://127.0.0.1:{port}/metrics", {"Authorization": f"Bearer {sent}"}
        response = await asyncio.to_thread(fetch, url, None, headers, timeout_s=60, max_bytes=1 << 24)
        return b"payroll" in response.successful_body()

    async def main():
        async with running_broker(tmp_path, **given) as services, await KafkaConnection.open(services) as connection:
            await connection.create_topic("payroll")
            await connection.produce("payroll", b"1")
            port = services.admin_port.port
            assert await has_names(port, "") == shows_names
            for content, sent, is_right in ((b"\n", "", False), (b"a\n", "a", True), (b"\xef\xbb\xbfb\r\n", "b", True)):
                token.write_bytes(content)
                assert await has_names(port, sent) == (shows_names or is_right)
            assert await has_names(port, "a") == shows_names
            return await get(port, "/metrics")

    status, text = asyncio.run(main())
    assert (status, "payroll" in text) == (200, shows_names)
    assert "\nkafka_server_brokertopicmetrics_bytesin_total " in text
    assert "\nkafka_server_replicamanager_underreplicatedpartitions " in text
