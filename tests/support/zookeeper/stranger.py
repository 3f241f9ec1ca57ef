"""What a user with a valid certificate and no ACL tries at each kind of port of the securing guide's servers."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import re
import ssl
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

import corral
from corral.client import OPEN
from corral.console.app import find_routes
from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest, MetadataRequest, MetadataRequestTopic
from corral.kafka.protocol.schema import Struct
from corral.zookeeper.server.admin import commands, own_commands, transfers
from corral.zookeeper.server.words import WORDS
from tests.support.kafka.running_broker import KafkaConnection, produce_request, values_of

SECRET = "top-secret"
HIDDEN = (SECRET, "orders", "new-topic", "billing", "alice", "hers", "CN=")
"""Each of these is in a topic, an ACL or a znode."""
PATIENCE_S = 60

DENIED = {code for code in ErrorCode if code.name.endswith("AUTHORIZATION_FAILED")}
FOR_EVERYBODY = {
    *("ApiVersions", "DescribeCluster", "SaslHandshake", "SaslAuthenticate", "ListGroups", "ListTransactions"),
    *("RenewDelegationToken", "ExpireDelegationToken", "DescribeDelegationToken", "CreateDelegationToken"),
}
"""Kafka refuses none of these. Their responses must still have nothing of HIDDEN."""


def listening_ports(pids: Iterable[int]) -> set[int]:
    """The TCP ports on which these processes and their descendants listen."""
    pending, sockets = list(pids), set()
    while pending:
        process = Path(f"/proc/{pending.pop()}")
        for entry in (*process.glob("task/*/children"), *process.glob("fd/*")):
            with contextlib.suppress(OSError):
                if entry.name == "children":
                    pending += map(int, entry.read_text().split())
                else:
                    sockets.add(os.readlink(entry))  # noqa: PTH115
    rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return {int(row[1][-4:], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}


def assert_reveals_nothing(response: bytes, request: bytes = b"") -> None:
    named = [word for word in HIDDEN if re.search(rb"(?<![a-z])" + word.encode(), response)]
    assert not [word for word in named if word.encode() not in request], response


def fill(kind: type[Struct], version: int, topic_id: bytes, *, asks_for_all: bool) -> Any:
    """A request that is aimed at the topic and the group of the guide. Null stands for all where it is allowed."""
    values: dict[str, Any] = {}
    for name, field in kind._fields.items():
        default = field.fresh_default()
        if version not in field.versions:
            continue
        if asks_for_all and version in field.nullable:
            values[name] = None
            continue
        if isinstance(field.element, type):
            value = fill(field.element, version, topic_id, asks_for_all=asks_for_all)
        elif name == "records":
            value = produce_request("orders", b"forged").topic_data[0].partition_data[0].records
        elif field.element.code == "16s":
            value = topic_id
        elif field.element.code:
            value = {"resource_type": 2, "acks": 1, "replica_id": -1}.get(name, 0 if field.is_array else default)
        elif isinstance(default, bytes | memoryview):
            value = default
        else:
            value = "billing" if "group" in name else "orders"
        values[name] = [value] if field.is_array else value
    return kind(**values)


def error_codes(part: Any) -> Iterator[int]:
    if isinstance(part, list):
        for item in part:
            yield from error_codes(item)
    elif isinstance(part, Struct):
        for name in part._fields:
            yield from [getattr(part, name)] if name.endswith("error_code") else error_codes(getattr(part, name))


class Stranger:
    """The user eve. The user admin looks at what she must neither see nor change."""

    def __init__(self, certs: Path, zookeeper_port: int, broker_port: int) -> None:
        self.certs, self.zookeeper_port, self.broker_port = certs, zookeeper_port, broker_port

    def tls(self, user: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.certs / "ca.pem")
        context.load_cert_chain(self.certs / f"{user}.pem")
        return context

    def zookeeper(self, user: str, port: int) -> corral.Client:
        return corral.connect(f"localhost:{port}", ssl=self.tls(user), connect_timeout=PATIENCE_S, session_timeout=40)

    async def kafka(self, user: str, port: int) -> KafkaConnection:
        return KafkaConnection(*await asyncio.open_connection("localhost", port, ssl=self.tls(user)))

    async def exchange(self, port: int, request: bytes, *, uses_tls: bool = True) -> bytes:
        """All that a port sends before it closes the connection."""
        received = b""
        async with asyncio.timeout(PATIENCE_S):
            with contextlib.suppress(ssl.SSLError, ConnectionResetError, BrokenPipeError):
                reader, writer = await asyncio.open_connection(
                    "localhost", port, ssl=self.tls("eve") if uses_tls else None
                )
                try:
                    writer.write(request)
                    while data := await reader.read(65536):
                        received += data
                finally:
                    writer.transport.abort()
        return received

    async def state(self) -> object:
        """All znodes and records."""
        async with self.zookeeper("admin", self.zookeeper_port) as admin:
            await admin.sync("/")
            znodes = {
                path: ((await admin.get(path)).data, (await admin.get_acl(path)).acl)
                async for path, _ in admin.walk("/")
            }
        async with await self.kafka("admin", self.broker_port) as admin:
            records = values_of(await admin.fetch("orders"))
        assert records[0][1] == SECRET.encode()
        return znodes, records

    async def try_zookeeper(self, port: int) -> None:
        async with self.zookeeper("admin", port) as admin, self.zookeeper("eve", port) as eve:
            assert ("x509", "CN=eve,O=Corral") in await eve.who_am_i()
            await admin.sync("/")
            paths = [path async for path, _ in admin.walk("/")]
            assert {"/zookeeper/config", "/zookeeper/quota/hers", "/brokers/topics/new-topic", "/controller"} < set(
                paths
            )
            for path in paths:
                reads = (eve.get, eve.exists, eve.get_children, eve.get_acl, eve.count_descendants)
                attempts = [read(path) for read in reads]
                attempts += [eve.set(path, b"x"), eve.set_acl(path, OPEN), eve.create(f"{path.rstrip('/')}/x")]
                if path not in ("/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"):
                    attempts.append(eve.delete(path))
                results = await asyncio.gather(*attempts, return_exceptions=True)
                assert all(isinstance(result, corral.NoAuthError) for result in results), (path, results)
            assert await eve.get_ephemerals("/") == []
            with pytest.raises((corral.NoAuthError, corral.client.ReconfigDisabledError)):
                await eve.reconfig(leaving=["2"])

            # Events arrive in order, so the first one must be that of the only znode which she may read.
            async with eve.watch("/", recursive=True) as events:
                own = [corral.client.Acl("x509", "CN=eve,O=Corral")]
                await admin.create("/hers/new", acl=corral.client.CREATOR)
                await admin.create("/hers/for-eve", acl=own)
                assert (await asyncio.wait_for(anext(events), PATIENCE_S)).path == "/hers/for-eve"
                await admin.delete("/hers/new")
                await admin.delete("/hers/for-eve")
        for word in WORDS:
            assert_reveals_nothing(await self.exchange(port, word))

    async def try_broker(self, port: int) -> None:
        async with await self.kafka("admin", port) as admin:
            described = await admin.ask(MetadataRequest(topics=[MetadataRequestTopic(name="orders")]), 12)
        topic_id = described.topics[0].topic_id
        async with await self.kafka("eve", port) as eve:
            for api in (await eve.ask(ApiVersionsRequest(), 0)).api_keys:
                kind, name = APIS[api.api_key].request, APIS[api.api_key].name
                for version in range(api.min_version, api.max_version + 1):
                    for asks_for_all in (False, True):
                        request = fill(kind, version, topic_id, asks_for_all=asks_for_all)
                        response = await eve.ask(request, version)
                        assert_reveals_nothing(bytes(response.encode(version)), bytes(request.encode(version)))
                        if name == "DescribeLogDirs" and version < 3:
                            assert not response.results, "these versions have no error code"
                        elif not asks_for_all and name not in FOR_EVERYBODY:
                            assert DENIED & set(error_codes(response)), (name, version, response)
            as_follower = await eve.fetch("orders", replica_id=1)
            assert (as_follower.error_code, values_of(as_follower)) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, [])

    async def try_broker_without_login(self, port: int) -> None:
        async with await self.kafka("eve", port) as eve:
            apis = (await eve.ask(ApiVersionsRequest(), 0)).api_keys
        for api in apis:
            if APIS[api.api_key].name not in ("ApiVersions", "SaslHandshake"):
                async with await self.kafka("eve", port) as eve:
                    eve.send(
                        fill(APIS[api.api_key].request, api.max_version, bytes(16), asks_for_all=True), api.max_version
                    )
                    with contextlib.suppress(ConnectionResetError):
                        assert await eve.is_closed(), APIS[api.api_key].name

    async def try_election_port(self, port: int) -> None:
        """A member would respond to the vote of any server with its own."""
        address = b"127.0.0.1:1"
        vote = struct.pack(">iqqqqii", 0, 9, 0, 1, 0, 2, 0)
        hello = struct.pack(">qqi", -65536, 9, len(address)) + address + struct.pack(">i", len(vote)) + vote
        assert await self.exchange(port, hello) == b""

    async def try_quorum_port(self, port: int) -> None:
        """A leader would respond to OBSERVERINFO with its epoch, and then send all znodes."""
        learner = struct.pack(">qiq", 9, 0x10000, 0)
        assert (
            await self.exchange(port, struct.pack(">iqi", 16, 0, len(learner)) + learner + struct.pack(">i", -1)) == b""
        )

    async def http(self, port: int, method: str, path: str, *, uses_tls: bool = True, header: str = "") -> bytes:
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost:{port}\r\nConnection: close\r\n{header}"
        body = "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}" if method != "GET" else "\r\n"
        response = await self.exchange(port, (head + body).encode(), uses_tls=uses_tls)
        assert_reveals_nothing(response.partition(b"\r\n\r\n")[2], path.encode())
        return response

    async def try_zookeeper_admin_port(self, port: int) -> None:
        allowed = set()
        names = {*commands.COMMANDS, *own_commands.READING, *own_commands.CHANGING, *transfers.NAMES}
        credentials = ("", "Authorization: x509\r\n", "Authorization: digest nobody:nothing\r\n")
        for name, method, header in itertools.product(names, ("GET", "POST"), credentials):
            response = await self.http(
                port, method, f"/commands/{name}?path=/brokers/topics&traceMask=1", header=header
            )
            # As with Apache's server, an unknown command has the status 200 and an error.
            if response.startswith(b"HTTP/1.1 200") and not re.search(rb'"error" ?: ?"', response):
                allowed.add(name)
        assert {"ruok"} <= allowed <= {"ruok", "srvr", "server_stats"}, allowed
        assert (await self.http(port, "GET", "/metrics")).startswith(b"HTTP/1.1 200")

    async def try_broker_admin_port(self, port: int) -> None:
        assert (await self.http(port, "GET", "/metrics", uses_tls=False)).startswith(b"HTTP/1.1 200")
        for path in ("/", "/livez", "/readyz"):
            await self.http(port, "GET", path, uses_tls=False)

    async def try_console(self, port: int) -> None:
        for route in find_routes():
            path = re.sub(r"\{\w+(:\w+)?\}", "orders", route.path)
            for method in (route.methods or set()) - {"HEAD"}:
                status = int((await self.http(port, method, path)).split()[1])
                assert status in (401, 403) or path.endswith("/session"), (method, path, status)
