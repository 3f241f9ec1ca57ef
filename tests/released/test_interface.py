"""What a release exported, and its commands, flags and HTTP routes, are still there and take the same arguments."""

from __future__ import annotations

import asyncio
import inspect
import urllib.request
from pathlib import Path

import pytest

import corral
from corral.client.watches import Lasting
from corral.testing import Broker, Server
from tests.released.archives import RELEASES
from tests.released.interface import interface
from tests.support.interop.peers import free_port

NEVER_WORKED = {
    # It waited for ever for the future that it had just made.
    "name corral.sync.Client.future()",
    # No exported name gave a program the object that d506e1c wanted here in place of the client.
    "name corral.client.Transaction(requests)",
    "name corral.client.Watch(requests, path, table, callback)",
}


def parse(line: str) -> tuple[str, inspect.Signature | None]:
    name, bracket, parameters = line.partition("(")
    if not bracket:
        return name, None
    scope = {}
    exec(f"def function({parameters}: pass", scope)
    return name, inspect.signature(scope["function"])


def takes_all_calls(new: inspect.Signature | None, old: inspect.Signature) -> bool:
    """Whether each call that fits ``old`` means the same for ``new``."""
    if new is None:
        return False
    for position, before in enumerate(old.parameters.values()):
        if before.kind in (before.VAR_POSITIONAL, before.VAR_KEYWORD):
            if not any(now.kind is before.kind for now in new.parameters.values()):
                return False
            continue
        now = new.parameters.get(before.name)
        if now is None or before.default not in (before.empty, now.default):
            return False
        is_positional = before.kind is not before.KEYWORD_ONLY
        if is_positional and (now.kind is not before.kind or list(new.parameters).index(now.name) != position):
            return False
    added = (now for now in new.parameters.values() if now.name not in old.parameters)
    return all(now.default is not now.empty or now.kind in (now.VAR_POSITIONAL, now.VAR_KEYWORD) for now in added)


def broken(recorded: list[str], current: list[str]) -> list[str]:
    now = [parse(line) for line in current]
    signatures = {name: signature for name, signature in now if signature is not None}
    names = {name for name, _ in now}
    return [
        line
        for line, (name, old) in zip(recorded, map(parse, recorded), strict=True)
        if name not in names or (old is not None and not takes_all_calls(signatures.get(name), old))
    ]


@pytest.mark.parametrize("release", RELEASES)
def test_the_interface_is_kept(release):
    recorded = (Path(__file__).parent / release / "interface.txt").read_text("utf-8").splitlines()
    assert len(recorded) > 2000
    current = interface()
    was, now = (
        {
            line.removeprefix("requires ").rpartition(" ")[0]: int(line.split()[-1])
            for line in lines
            if line.startswith("requires ")
        }
        for lines in (recorded, current)
    )
    assert [words for words, count in now.items() if f"command {words}" in recorded and count > was.get(words, 0)] == []
    kept = [line for line in recorded if not line.startswith("requires ")]
    assert set(broken(kept, current)) - NEVER_WORKED == set()


def test_probes_and_metrics_keep_their_paths():
    server_port, broker_port = free_port(), free_port()
    of_server = {"admin.serverPort": str(server_port), "admin.serverAddress": "127.0.0.1"}
    with Server(properties=of_server), Broker(properties={"admin.server.port": str(broker_port)}):
        for port in (server_port, broker_port):
            for path in ("/metrics", "/livez", "/readyz"):
                with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as response:
                    assert response.read()


@pytest.mark.parametrize(
    ("now", "is_broken"),
    [
        ("name f(a, b=1, c=2, *, d, e=3)", False),
        ("name f(a=0, b=1, *, d=0)", False),
        ("name g(a, b=1, *, d)", True),
        ("name f(x, b=1, *, d)", True),
        ("name f(a, c=2, b=1, *, d)", True),
        ("name f(a, b=2, *, d)", True),
        ("name f(a, *, b=1, d)", True),
        ("name f(a, b=1, *, d, e)", True),
        ("name f", True),
    ],
)
def test_the_check_finds_a_change_that_breaks_callers(now, is_broken):
    assert bool(broken(["name f(a, b=1, *, d)"], [now])) is is_broken


def test_transactions_and_watches_are_made_from_a_client():
    async def main(address):
        async with corral.connect(address) as zk, corral.Watch(zk, "/", Lasting.RECURSIVE, None) as events:
            async with corral.Transaction(zk) as transaction:
                transaction.create("/made", b"")
            assert transaction.results == ["/made"]
            assert (await anext(events)).path == "/made"

    with Server() as server:
        asyncio.run(main(server.address))
