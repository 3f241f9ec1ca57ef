"""Clients on the JVM: Apache's own and Curator. The checks are in java/."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.support.interop.java_programs import JAVA, compiled
from tests.support.interop.peers import APACHE_JARS, CURATOR_JARS
from tests.support.interop.programs import declared_checks, run_checks

if TYPE_CHECKING:
    from tests.support.interop.peers import Server


# The first test of a program also compiles it and waits for all its checks.


@pytest.fixture(scope="module")
def server_config() -> dict[str, str | int]:
    return {"extendedTypesEnabled": "true", "maxClientCnxns": 0, "reconfigEnabled": "true"}


@pytest.fixture(scope="module")
def server_properties() -> dict[str, str | int]:
    return {"znode.container.checkIntervalMs": 200, "znode.container.maxPerMinute": 600000}


@pytest.fixture(scope="module")
def client_results(server: Server) -> dict[str, str]:
    return run_checks(compiled("ClientChecks", APACHE_JARS), server)


@pytest.fixture(scope="module")
def curator_results(server: Server) -> dict[str, str]:
    return run_checks(compiled("CuratorChecks", CURATOR_JARS), server)


@pytest.mark.parametrize("check", declared_checks(JAVA / "ClientChecks.java"))
def test_java_client(client_results: dict[str, str], check: str) -> None:
    assert client_results[check] == "ok"


@pytest.mark.parametrize("check", declared_checks(JAVA / "CuratorChecks.java"))
def test_curator(curator_results: dict[str, str], check: str) -> None:
    assert curator_results[check] == "ok"
