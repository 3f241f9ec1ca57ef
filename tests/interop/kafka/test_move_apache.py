"""Moving between Apache's broker and Corral's, in both directions, with a kill in every phase."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from corral.testing import Broker, Server
from tests.support.interop.kafka_brokers import APACHE, KafkaBroker
from tests.support.move.commands import LIMIT_S, create, read, run, status, write
from tests.support.move.following import following
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[KafkaBroker, Broker]]:
    directory = tmp_path_factory.mktemp("apache")
    with Server() as service, KafkaBroker(APACHE, service.address, directory) as apache, Broker() as corral:
        yield apache, corral


def restart(broker: Broker | KafkaBroker) -> None:
    """Kill a broker, and start it again."""
    if isinstance(broker, KafkaBroker):
        broker.crash()
    else:
        broker.kill()
    broker.start()


@pytest.mark.parametrize("name", ["leaving", "entering"])
def test_topics_and_groups_move(brokers: Any, name: str) -> None:
    if name == "entering":
        brokers = brokers[::-1]
    source, target = brokers
    create(source, name, 2)
    write(source, name, range(100))
    write(source, name, range(1000, 1010), "t", aborts=True)
    write(source, name, range(100, 200), "t")
    seen = read(source, name, name, 120)
    # The copying process is killed, then the broker that it writes to.
    with following(brokers, name) as process:
        wait_until(lambda: status(brokers, name)[name][0] > 0)
        process.kill()
        process.wait()
    with following(brokers, name):
        write(source, name, range(200, 260))
        wait_until(lambda: status(brokers, name) == {name: (260, 0)})
        restart(target)
        write(source, name, range(260, 300))
        wait_until(lambda: status(brokers, name) == {name: (300, 0)})
        assert "DIFFERENT" not in run(brokers, name, "verify")
        run(brokers, name, "cutover", name, "--wait", str(LIMIT_S))
        seen += read(target, name, name, 80)
        run(brokers, name, "cutover", name, "--back", "--wait", str(LIMIT_S))
        seen += read(source, name, name, 100)
    assert sorted(seen) == list(range(300))
