"""Fixtures of the interop tests: every test here runs against Apache's server and against Corral's."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pytest

from tests.support.interop.kazoo_clients import ClientFactory
from tests.support.interop.peers import SERVERS, Server, missing_peers
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kazoo.client import KazooClient

HERE: Final = Path(__file__).resolve().parent
TIMEOUT_S: Final = 3 * OUTSIDE_LIMIT_S
"""Of each test here that names none. The first test of a file also starts its servers."""
LONG: Final = re.compile("applications|broker|crosscheck|datadir|ensembles|image|install|kafka|spark")
"""Files that begin first, so that several processes end at about the same time."""
LONG_ELSEWHERE: Final = re.compile(
    "simulation|test_docs_|test_life|test_limits|damage|test_tasks|sharing|ensemble|faults|model|move|connecting|processes|disks|released"
)
"""As ``LONG``, among the files outside this folder."""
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


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Begin with the tests of this folder: a file of them cannot be divided among processes."""
    items.sort(key=_turn)


def _is_control(item: pytest.Item) -> bool:
    words = item.name.partition("[")[2].rstrip("]").split("-")
    return f"{item.path.parent.name}/{item.path.stem}" in CONTROLLED and "apache" in words and "corral" not in words


def _turn(item: pytest.Item) -> int:
    name = f"{item.path.parent.name}/{item.path.stem}"
    if HERE not in item.path.parents:
        return 2 if LONG_ELSEWHERE.search(name) else 3
    return 0 if LONG.search(name) else 1


@pytest.fixture(scope="session", autouse=True)
def installed_peers() -> None:
    """Without the peers these tests cannot run: skipped on a developer's machine, failed in CI."""
    missing = missing_peers()
    if not missing:
        return
    message = f"run tools/peers.sh first, these are missing: {', '.join(missing)}"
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
