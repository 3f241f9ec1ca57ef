"""The console refuses odd requests with a message, and keeps nothing of them."""

from __future__ import annotations

import pytest

from corral.console.clusters import Place
from corral.testing import Broker, Server
from tests.support.console.browser import running_console
from tests.support.console.visitor import Visitor
from tests.support.kept_memory import without_collector

MIB = 1 << 20


@pytest.fixture(scope="module")
def visitor():
    with Server() as server, Broker() as broker:
        broker.create_topic("orders", 1)
        with running_console(Place("x", str(server.address), str(broker.address))) as url:
            visitor = Visitor(url)
            visitor.look()
            yield visitor


def test_a_refused_import_is_freed_at_once(visitor):
    content = b"x" * MIB
    with without_collector() as kept_bytes:
        for _ in range(10):
            assert "line 1, column 1" in visitor.ask("POST", "x/subtree/import", content)[1]
        assert kept_bytes() < 8 * MIB


def test_a_huge_number_is_refused(visitor):
    assert visitor.ask("PUT", "x/znode", b'{"path": "/", "version": 1e999}')[0] == 400


def test_a_refusal_can_quote_half_a_character(visitor):
    assert visitor.ask("POST", "x/replication/task", {"name": "\ud800", "action": "rewind"})[0] == 404


@pytest.mark.parametrize("offsets", ["[" * 5000, '{"0":1e999}'], ids=["deep", "huge"])
def test_odd_offsets_of_a_search_are_refused(visitor, offsets):
    _, events = visitor.ask("GET", f"x/messages?topic=orders&order=oldest&from={offsets}")
    assert "from must be an object with offsets" in events
