"""The console at Apache's server and at Corral's: the same facts, and the reason for what a server cannot tell."""

from __future__ import annotations

import json
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest

from corral.console.clusters import Place
from tests.support.console.browser import running_console
from tests.support.console.visitor import Visitor

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kazoo.client import KazooClient

    from tests.support.interop.peers import Server

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def server_properties() -> dict[str, str | int]:
    return {"4lw.commands.whitelist": "srvr,mntr,cons,dump,wchc"}


@pytest.fixture(scope="module")
def visitor(server: Server) -> Iterator[Visitor]:
    with running_console(Place("it", unknown=(server.address,))) as url:
        visitor = Visitor(url)
        visitor.look()
        yield visitor


def first_event(visitor: Visitor, path: str) -> Any:
    """The first object of a stream."""
    with urllib.request.urlopen(f"http://{visitor.netloc}/api/{path}", timeout=30) as stream:
        return json.loads(stream.readline().removeprefix(b"data: "))


def test_sessions(visitor: Visitor, client: KazooClient) -> None:
    client.create("/console-lock", ephemeral=True)
    client.get("/", watch=print)
    own = hex(client.client_id[0] & 0xFFFFFFFFFFFFFFFF)
    status, answer = visitor.ask("GET", "it/sessions")
    assert status == 200
    (session,) = [each for each in answer["sessions"] if each["id"] == own]
    assert (session["ephemerals"], session["watches"]) == (1, 1)
    assert session["address"].startswith("127.0.0.1:")
    assert session["requests"] > 0
    assert answer["reasons"].keys() == {"identities"}
    assert "This server cannot tell" in answer["reasons"]["identities"]
    assert visitor.ask("GET", f"it/session?id={own}")[1] == {"ephemerals": ["/console-lock"], "watches": ["/"]}
    assert visitor.ask("POST", "it/session/end", {"id": own})[0] == 503


def test_health(visitor: Visitor, client: KazooClient) -> None:
    client.create("/console-health")
    (member,) = first_event(visitor, "it/health")["members"]
    assert member["role"] == "standalone"
    assert member["connections"] >= 2
    assert member["cnt_updatelatency"] > 0
    assert "console.port" in member["disks_reason"]


def test_tree_and_history(visitor: Visitor, client: KazooClient) -> None:
    client.create("/console-tree", b"[1]")
    status, znode = visitor.ask("GET", "it/znode?path=/console-tree")
    assert (status, znode["content"]["format"], znode["stat"]["version"]) == (200, "json", 0)
    assert visitor.ask("PUT", "it/znode", {"path": "/console-tree", "version": 0, "text": "[2]"})[0] == 200
    assert client.get("/console-tree")[0] == b"[2]"
    assert "This server cannot tell" in visitor.ask("GET", "it/znode/history?path=/console-tree")[1]["reason"]
