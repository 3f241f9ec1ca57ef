"""Fixtures of the interop tests: every test here runs against Apache's server and against Corral's."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

import pytest

from tests.selection import find_suite
from tests.support.interop.kazoo_clients import ClientFactory
from tests.support.interop.peers import SERVERS, Server, missing_peers
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kazoo.client import KazooClient

TIMEOUT_S: Final = 3 * OUTSIDE_LIMIT_S
"""Of each test here that names none. The first test of a file also starts its servers."""
CONTROLLED: Final = frozenset(
    {
        *(f"zookeeper/test_{name}" for name in ("jvm_clients", "native_clients")),
        *(f"zookeeper/test_{name}" for name in ("kazoo", "kazoo_recipes", "kazoo_sessions")),
        *(f"kafka/test_{name}" for name in ("clients", "sasl_clients", "token_clients", "groups", "transactions")),
    }
)
"""Files whose clients are all foreign. With Apache's server their tests check only their own expectations."""


def pytest_itemcollected(item: pytest.Item) -> None:
    """pytest calls this only for the tests of this folder."""
    item.add_marker(pytest.mark.interop)
    if item.get_closest_marker("timeout") is None:
        item.add_marker(pytest.mark.timeout(TIMEOUT_S))
    if _is_control(item):
        item.add_marker(pytest.mark.control)


def _is_control(item: pytest.Item) -> bool:
    words = item.name.partition("[")[2].rstrip("]").split("-")
    return f"{item.path.parent.name}/{item.path.stem}" in CONTROLLED and "apache" in words and "corral" not in words


@pytest.fixture(scope="module", autouse=True)
def installed_peers(request: pytest.FixtureRequest) -> None:
    """Without the peers of their suite these tests cannot run: skipped on a developer's machine, failed in CI."""
    suite, _ = find_suite(request.path)
    missing = missing_peers(suite.peers)
    if not missing:
        return
    message = f"run tools/peers.sh {' '.join(missing)} first"
    if os.environ.get("CI"):
        pytest.fail(message)
    pytest.skip(message)


@pytest.fixture(scope="module", params=sorted(SERVERS))
def server_type(request: pytest.FixtureRequest) -> type[Server]:
    """The kind of server under test."""
    kind: str = request.param
    return SERVERS[kind]


@pytest.fixture(scope="module")
def server_config() -> dict[str, str | int]:
    """Further zoo.cfg lines of the module's shared server; a module may override this."""
    return {}


@pytest.fixture(scope="module")
def server_properties() -> dict[str, str | int]:
    """Java system properties of the module's shared server; a module may override this."""
    return {}


@pytest.fixture(scope="module")
def server(
    server_type: type[Server],
    server_config: dict[str, str | int],
    server_properties: dict[str, str | int],
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Server]:
    """One running server, shared by all tests of a module."""
    directory = tmp_path_factory.mktemp(server_type.kind) / "data"
    with server_type(directory, server_config, properties=server_properties) as running:
        yield running


@pytest.fixture
def clients(server: Server) -> Iterator[ClientFactory]:
    """Makes started kazoo clients of the shared server; they are closed after the test."""
    with ClientFactory(server.address) as factory:
        yield factory


@pytest.fixture
def client(clients: ClientFactory) -> KazooClient:
    """A started kazoo client of the shared server."""
    return clients()


@pytest.fixture
def root(own_name: str, client: KazooClient) -> str:
    """A fresh znode that only this test uses."""
    path: str = client.create(f"/{own_name}", b"")
    return path
