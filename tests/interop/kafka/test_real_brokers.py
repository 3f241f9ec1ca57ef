"""Brokers as processes under load, while some are killed, paused, cut off, and run out of disk.

No acknowledged record is lost and none is doubled. Each fault prints the longest time for which a partition could not
be written to. ``ENSEMBLE_MINUTES`` makes the test run with five brokers and with Apache's as well, and repeat faults at
random until that time has passed. `make endure MINUTES=5` does so.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import chain
from random import Random, SystemRandom
from typing import TYPE_CHECKING, Final, NamedTuple

import pytest

from tests.support.interop.disks import SmallDisk, skip_without_small_disks
from tests.support.interop.kafka_brokers import APACHE, CORRAL, LIMIT_S
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.interop.kafka_load import Writing
from tests.support.interop.networks import HERE, namespaces
from tests.support.interop.peers import CorralServer
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.interop.networks import Namespaces

MINUTES: Final = float(os.environ.get("ENSEMBLE_MINUTES", "0"))
SEED: Final = int(os.environ.get("ENSEMBLE_SEED", SystemRandom().randrange(1_000_000)))
TOPIC: Final = "records"
DISK_MB: Final = 64 + int(30 * MINUTES)
SMALL_LOGS: Final = {"log_segment_bytes": 4 << 20, "log_index_size_max_bytes": 1 << 16}
IMPATIENT: Final = {"replica_lag_time_max_ms": 5000, "zookeeper_session_timeout_ms": 4000}
"""Most faults last until a broker is given up. If that happens because the host stalls, it is only one more fault."""
ONLY_LONG: Final = pytest.mark.skipif(not MINUTES, reason="only with ENSEMBLE_MINUTES")

pytestmark = pytest.mark.timeout(120 * MINUTES + 1200)


def elected(find: Callable[[], int]) -> int:
    """The broker that has a role. After a stall, the metadata says -1 for a while."""
    found: list[int] = []
    wait_until(lambda: found.append(find()) or found[-1] >= 0, "a broker is elected", LIMIT_S)
    return found[-1]


class Disturbed(NamedTuple):
    """A cluster and its load, while something happens."""

    cluster: KafkaCluster
    network: Namespaces
    disks: Sequence[SmallDisk]
    writing: Writing
    random: Random

    def leader(self) -> int:
        """The broker that leads a partition."""
        return elected(lambda: self.cluster.partitions()[TOPIC, 0].leader)

    def follower(self) -> int:
        """Another one with a replica of that partition."""
        partition = self.cluster.partitions()[TOPIC, 0]
        return self.random.choice([each for each in partition.replicas if each != partition.leader])

    def place(self, broker: int) -> int:
        """The number of a broker in the network."""
        return broker + 1

    def others(self, broker: int) -> list[int]:
        """The places of all other brokers."""
        return [self.place(each) for each in range(len(self.cluster.brokers)) if each != broker]


# Faults. Writes go on before each of them ends.


def kill(at: Disturbed, number: int) -> None:
    at.cluster.brokers[number].end(signal.SIGKILL)
    at.writing.wait_for_more()
    at.cluster.brokers[number].start()


def kill_leader(at: Disturbed) -> None:
    kill(at, at.leader())


def kill_follower(at: Disturbed) -> None:
    kill(at, at.follower())


def kill_controller(at: Disturbed) -> None:
    kill(at, elected(at.cluster.controller))


def stop_leader(at: Disturbed) -> None:
    """A clean stop."""
    broker = at.cluster.brokers[at.leader()]
    broker.end(signal.SIGTERM)
    at.writing.wait_for_more()
    broker.start()


def pause(at: Disturbed, number: int) -> None:
    broker = at.cluster.brokers[number]
    broker.signal(signal.SIGSTOP)
    try:
        at.writing.wait_for_more()
    finally:
        broker.signal(signal.SIGCONT)


def pause_leader(at: Disturbed) -> None:
    pause(at, at.leader())


def pause_controller(at: Disturbed) -> None:
    pause(at, elected(at.cluster.controller))


def unplug_leader(at: Disturbed) -> None:
    at.network.unplug(at.place(at.leader()))
    at.writing.wait_for_more()
    at.network.heal()


def cut_leader_from_other_brokers(at: Disturbed) -> None:
    """Clients and the coordination service still reach it, so it stays the leader and goes on without followers.

    Writes need two replicas, so they wait until the link is back.
    """
    leader = at.leader()
    at.network.part([at.place(leader)], at.others(leader))
    wait_until(lambda: time.monotonic() - at.writing.last_s(0) > 1, "the partition waits for its followers", LIMIT_S)
    at.network.heal()


def leader_hears_only_clients(at: Disturbed) -> None:
    """Brokers and coordination service get nothing from the leader, which goes on taking records of clients."""
    leader = at.leader()
    at.network.cut([at.place(leader)], [*at.others(leader), HERE])
    at.writing.wait_for_more()
    at.network.heal()


def fill_disk_of_leader(at: Disturbed) -> None:
    """The broker ends, because it has no other disk."""
    leader = at.leader()
    broker = at.cluster.brokers[leader]
    at.disks[leader].fill()
    wait_until(lambda: not broker.is_running, "the broker ends", LIMIT_S)
    at.writing.wait_for_more()
    at.disks[leader].empty()
    broker.start()


Fault = Callable[[Disturbed], None]
FAULTS: Final[Sequence[Fault]] = (
    kill_leader,
    kill_follower,
    kill_controller,
    stop_leader,
    pause_leader,
    pause_controller,
    unplug_leader,
    leader_hears_only_clients,
    cut_leader_from_other_brokers,
    fill_disk_of_leader,
)


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param([CORRAL] * 3, id="corral-3"),
        pytest.param([CORRAL] * 5, id="corral-5", marks=ONLY_LONG),
        pytest.param([APACHE, CORRAL, CORRAL], id="mixed-3", marks=ONLY_LONG),
        pytest.param([APACHE] * 3, id="apache-3", marks=ONLY_LONG),
    ],
)
@pytest.mark.short_timeouts
def test_faults(tmp_path: Path, commands: Sequence[Sequence[str]]) -> None:
    skip_without_small_disks(tmp_path)
    size = len(commands)
    random = Random(SEED)
    with ExitStack() as stack:
        network = stack.enter_context(namespaces(size))
        disks = []
        for number in range(size):
            disk = SmallDisk(tmp_path / f"disk-{number}", DISK_MB)
            stack.callback(disk.remove)
            disks.append(disk)
        zookeeper = stack.enter_context(CorralServer(tmp_path / "zookeeper", host=network.here))
        cluster = KafkaCluster(zookeeper.address, tmp_path, commands, network, **SMALL_LOGS, **IMPATIENT)
        for number, broker in enumerate(cluster.brokers):
            broker.logs.symlink_to(tmp_path / f"disk-{number}")
        stack.enter_context(cluster)
        cluster.create(TOPIC, size)
        writing = stack.enter_context(Writing(cluster.addresses, TOPIC, size))
        at = Disturbed(cluster, network, disks, writing, random)
        writing.wait_for_more()
        for fault in chain(FAULTS, drawn(random)):
            began_s = time.monotonic()
            fault(at)
            cluster.wait_until_in_sync()
            writing.wait_for_more()
            gap_s = writing.longest_gap_s(began_s, time.monotonic())
            print(f"{size} brokers, {fault.__name__}: {gap_s:.1f} s without an acknowledged write")
        writing.end()
        writing.check(cluster)
        cluster.check_replicas()


def drawn(random: Random) -> Iterator[Fault]:
    """Further faults, until the time is over."""
    until_s = time.monotonic() + 60 * MINUTES
    while time.monotonic() < until_s:
        yield random.choice(FAULTS)
