"""Consumer groups and share groups of Apache's Java clients, old and new. The broker is restarted in between."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Final

import pytest

from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, JAVA, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS
from tests.support.interop.programs import declared_checks, run_checks_at

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

NEWEST_JARS: Final = KAFKA_JARS.with_name("kafka-4")
ON_THREE_BROKERS: Final = pytest.mark.soak
"""CI runs the same program in test_coordinators.py."""


@pytest.fixture(scope="module")
def zookeeper() -> Iterator[Server]:
    with Server(in_process=False) as server:
        yield server


def run(command: Sequence[str], zookeeper: Server, directory: Path, program: Sequence[str], *arguments: str) -> None:
    """All checks of a program succeed. It asks for a restart of the broker, whose process is killed if it is ours."""
    with KafkaBroker(command, f"{zookeeper.address}{directory}", directory) as broker:

        def restart(_: str) -> None:
            if command is CORRAL:
                broker.crash()
            else:
                broker.end(signal.SIGTERM)
            broker.start()

        results = run_checks_at([*program, broker.address, *arguments], restart)
    assert results == dict.fromkeys(declared_checks(JAVA / f"{program[-1]}.java"), "ok")


@pytest.mark.parametrize(
    ("command", "jars", "protocol"),
    [
        pytest.param(APACHE, KAFKA_JARS, "classic", id="apache"),
        # CI runs the same checks of the same protocol with the next one.
        pytest.param(CORRAL, KAFKA_JARS, "classic", id="corral", marks=pytest.mark.soak),
        pytest.param(CORRAL, NEWEST_JARS, "classic", id="corral-newest-client"),
        pytest.param(CORRAL, NEWEST_JARS, "consumer", id="corral-newest-protocol", marks=ON_THREE_BROKERS),
    ],
)
def test_consumer_groups(zookeeper: Server, tmp_path: Path, command: Sequence[str], jars: Path, protocol: str) -> None:
    program = compiled("KafkaGroups", jars)
    run(command, zookeeper, tmp_path, program, protocol)


@ON_THREE_BROKERS
def test_share_groups(zookeeper: Server, tmp_path: Path) -> None:
    program = compiled("KafkaShares", NEWEST_JARS)
    run(CORRAL, zookeeper, tmp_path, program)
