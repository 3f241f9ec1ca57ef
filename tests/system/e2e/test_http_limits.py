"""Every route of every HTTP server bears a body that is too large or too deep, under a cap on memory."""

from __future__ import annotations

import gzip
import http.client
import json
import re
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import closing

import pytest

from corral.system.http.guard import PROBE_PATHS
from tests.released.interface import routes
from tests.support.console.visitor import Visitor
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.slow

MIB = 1 << 20
LIMITS = {"console": 64 * MIB, "timeline": 16 * MIB, "registry": 4 * MIB}
LIMITS |= dict.fromkeys(("admin", "exporter", "broker", "monitor"), MIB)
READING = {
    "console": "/api/check",
    "timeline": "/druid/v2/sql",
    "registry": "/subjects/x/versions",
    "admin": "/commands/conf",
    **dict.fromkeys(("exporter", "broker", "monitor"), "/metrics"),
}
"""A path of each server at which the body of a POST is read."""
DEEP = b"[" * 100_000


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    directory = tmp_path_factory.mktemp("servers")
    command = [sys.executable, "-m", "tests.support.web_servers", directory]
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(command, cwd=REPOSITORY, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log) as child,
    ):
        try:
            yield json.loads(child.stdout.readline())
            assert child.poll() is None
        finally:
            child.stdin.close()
    assert "Traceback" not in (directory / "log").read_text()


@pytest.fixture(scope="module")
def send(ports):
    tokens = {name: Visitor(f"http://127.0.0.1:{ports[name]}").look()["token"] for name in ("console", "login")}

    def request(server, method, path, body, **headers) -> tuple[int, str]:
        """The status, and the text of a refusal. A body that is an iterator is sent chunked."""
        headers = {
            name.replace("_", "-"): value for name, value in {"content_type": "application/json", **headers}.items()
        }
        with closing(http.client.HTTPConnection("127.0.0.1", ports[server], timeout=60)) as connection:
            connection.request(method, path, body, {"x-corral-token": tokens.get(server, ""), **headers})
            response = connection.getresponse()
            return response.status, response.read().decode() if response.status >= 400 else ""

    return request


@pytest.fixture(scope="module")
def tables() -> dict[str, list[tuple[str, str]]]:
    found = {server: [] for server in LIMITS}
    for server in LIMITS.keys() - {"console", "timeline"}:
        found[server] += [("GET", path) for path in sorted(PROBE_PATHS)]
    for _, server, *method, path in map(str.split, routes()):
        found[server].append((*(method or ["POST"]), re.sub(r"\{.*?\}", "x", path)))
    return found


@pytest.mark.parametrize("server", LIMITS)
def test_every_route_refuses_a_large_body_before_it_arrives(send, tables, server):
    for method, path in tables[server]:
        if path in ("/commands/restore", "/commands/rest"):
            # A snapshot may have 8 GiB. The body of an anonymous client is dropped.
            assert send(server, method, path, bytes(2 * MIB))[0] == 401
            continue
        status, text = send(server, method, path, None, content_length=LIMITS[server] + 1, expect="100-continue")
        assert status == 413, (method, path)
        assert f"larger than the limit of {LIMITS[server] // MIB} MiB" in text


@pytest.mark.parametrize("server", LIMITS)
def test_every_route_bears_a_deep_body(send, tables, server):
    refused = 0
    for method, path in tables[server]:
        if method == "GET":
            continue
        status, text = send(server, method, path, DEEP)
        if path == "/api/login":
            assert status == 413
        elif "nested deeper than" in text:
            assert status == 400
            refused += 1
        else:
            # The route ignores its body, or refuses the request before it reads the body.
            assert status in (200, 202, 400, 401, 404, 405, 422), (method, path, text)
            assert "JSON" not in text, (method, path)
    assert refused >= {"console": 25, "timeline": 4, "registry": 8}.get(server, 0)


@pytest.mark.parametrize("server", LIMITS)
def test_a_chunked_body_is_refused_at_the_limit(send, server):
    chunks = (b" " * MIB for _ in range(LIMITS[server] // MIB + 4))
    status, text = send(server, "POST", READING[server], chunks)
    assert (status, "larger than the limit" in text) == (413, True)


@pytest.mark.parametrize("server", ["timeline", "admin"])
def test_a_client_that_sends_all_before_it_reads_gets_the_refusal(ports, server):
    request = urllib.request.Request(f"http://127.0.0.1:{ports[server]}{READING[server]}", bytes(32 * MIB))
    with pytest.raises(urllib.error.HTTPError, match="413") as refusal:
        urllib.request.urlopen(request, timeout=60)
    refusal.value.close()


@pytest.mark.parametrize("server", ["console", "timeline", "registry"])
def test_wide_compressed_and_interrupted_bodies(ports, send, server):
    path = READING[server]
    status, text = send(server, "POST", path, b"[" + b"[]," * (min(LIMITS[server], 16 * MIB) // 3 - 1))
    assert (status, "more than 1,000,000 values" in text) == (400, True)
    status, text = send(server, "POST", path, gzip.compress(b"{}"), content_encoding="gzip")
    assert (status, "uncompressed" in text) == (415, True)
    token = Visitor(f"http://127.0.0.1:{ports['console']}").look()["token"]
    # The fixture looks for a stack trace in the log.
    with socket.create_connection(("127.0.0.1", ports[server])) as client:
        client.sendall(
            f"POST {path} HTTP/1.1\r\nhost: x\r\nx-corral-token: {token}\r\ncontent-length: 9\r\n\r\n{{".encode()
        )


@pytest.mark.parametrize("server", LIMITS)
def test_long_headers_are_refused(ports, send, server):
    assert send(server, "GET", "/" + "x" * MIB, None)[0] == 431
    assert send(server, "GET", "/", None, x="x" * MIB)[0] == 431
    with socket.create_connection(("127.0.0.1", ports[server]), 60) as client, pytest.raises(ConnectionError):
        client.sendall(b"GET / HTTP/1.1\r\nx: " + b"x" * (32 * MIB))


def test_a_visitor_without_a_login_can_send_8_kib(ports, send):
    login = json.dumps({"name": "ada", "password": "secret"}).encode()
    assert send("login", "POST", "/api/login", login.ljust(8192))[0] == 200
    for body in (login.ljust(8193), iter([login, b" " * MIB])):
        status, text = send("login", "POST", "/api/login", body)
        assert (status, "limit of 8 KiB" in text) == (413, True)
    assert send("login", "POST", "/api/login", b"[" * 5000)[0] == 400
    # A page whose session has ended must learn that, whatever it sends.
    assert send("login", "POST", "/api/check", bytes(MIB))[0] == 401
    viewer = Visitor(f"http://127.0.0.1:{ports['login']}")
    assert viewer.log_in("ada", "secret") == 200
    assert viewer.ask("POST", "check", {"format": "json", "text": json.dumps("x" * MIB)}) == (200, {"fault": None})
    assert viewer.ask("POST", "check", bytes(17 * MIB))[0] == 413


SCAN = {"queryType": "scan", "dataSource": "orders", "intervals": ["2000/2100"]}


def with_values(filters: int, values: int) -> dict:
    one = {"type": "in", "dimension": "region", "values": ["x"] * values}
    return SCAN | {"filter": {"type": "or", "fields": [one] * filters}}


def with_expression(text: str) -> dict:
    return SCAN | {"virtualColumns": [{"type": "expression", "name": "v", "expression": text}]}


@pytest.mark.parametrize(
    ("server", "path", "body", "message"),
    [
        ("timeline", "/druid/v2/sql", lambda: {"query": "SELECT " + "(" * 100_000}, "levels|recursion"),
        ("timeline", "/druid/v2/sql", lambda: {"query": "SELECT " + "1+" * 5000 + "1"}, "levels|depth"),
        ("timeline", "/druid/v2/sql", lambda: {"query": "SELECT " + "1," * 5_000_000}, "tokens"),
        ("timeline", "/druid/v2", lambda: with_expression("(" * 100_000), "levels|deep"),
        ("timeline", "/druid/v2", lambda: with_expression("1+" * 5000 + "1"), "levels|deep"),
        ("timeline", "/druid/v2", lambda: with_expression("[" + "1," * 5_000_000), "tokens"),
        ("timeline", "/druid/v2", lambda: with_values(1_000, 300), "250,000 values"),
        ("timeline", "/druid/v2/sql", lambda: {"query": "SELECT 1 LIMIT " + "9" * 5000}, "too large"),
        ("console", "/api/check", lambda: {"format": "json", "text": "[" + "[]," * 5_000_000}, ""),
        ("console", "/api/check", lambda: {"format": "yaml", "text": "[" * MIB}, ""),
        ("console", "/api/check", lambda: {"format": "xml", "text": "<a>" * 5_000_000}, ""),
        ("console", "/api/x/schemas", lambda: {"kind": "avro", "text": "[" + "[]," * 5_000_000}, "values"),
        ("registry", "/subjects/x/versions", lambda: {"schema": "[" * 100_000}, "deeper"),
    ],
)
def test_text_within_a_body_has_limits_too(send, server, path, body, message):
    status, text = send(server, "POST", path, json.dumps(body()).encode())
    assert status in ((400, 422) if message else (200,)), text
    assert re.search(message, text)
    assert len(text) < 5000
