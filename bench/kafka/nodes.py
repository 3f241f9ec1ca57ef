"""Three Kafka 4 nodes with both roles, from the same files: start, memory, and the loss of the node that leads."""

import asyncio
import json
import time
from pathlib import Path

from bench.harness.bench import Bench, say
from bench.harness.broker_cluster import BrokerCluster
from bench.harness.brokers import ApacheBroker, Broker, BrokerSide, CorralBroker, running_brokers, until
from bench.harness.processes import family, memory_of
from bench.harness.report import Section, Table, compare_sides, turns
from corral.node.dialing import Dialer
from corral.system.host import Machine
from corral.system.net.address import Address

_NODES = 3
_TOPIC = "orders"
_PARTITIONS = 6


class _CorralNode(CorralBroker):
    is_kraft = True


def _quorum_leader(side: BrokerSide, node: Broker) -> int | None:
    if side.is_jvm:
        state = json.loads(Path(node.log_directory, "__cluster_metadata-0", "quorum-state").read_text())
        return state["leaderId"] if state["leaderId"] > 0 else None
    status = asyncio.run(Dialer(None, None, Machine()).status(Address("127.0.0.1", node.ports["CONTROLLER"])))
    return None if status is None else status.leader_id


def _one_turn(bench: Bench, side: BrokerSide) -> dict[str, float]:
    with running_brokers(bench, side, _NODES, "min.insync.replicas=2\n") as nodes:
        cluster = BrokerCluster(side, nodes)
        cluster.wait_until_complete()
        ready_s = time.monotonic() - nodes[0]._begun_s
        cluster.create_topic(_TOPIC, _PARTITIONS)
        leader = until(lambda: _quorum_leader(side, nodes[0]))
        led = until(lambda: [index for index in range(_PARTITIONS) if cluster.brokers[leader].accepts(_TOPIC, index)])
        memory = memory_of(pid for node in nodes for pid in family(node.process.pid))
        _, outage_s = cluster.kill_leader(_TOPIC, led[0])
    return {
        "Start until every node knows all, ms": ready_s * 1000,
        "Resident memory of all processes, MiB": memory.resident_mib,
        "The same with shared pages counted once (PSS), MiB": memory.proportional_mib,
        "Next acknowledged record after kill -9, ms": outage_s * 1000,
    }


def measure(bench: Bench) -> list[Section]:
    """Kafka's start does not include its format step."""
    sides = (_CorralNode(), ApacheBroker(is_kraft=True))
    ours: list[dict[str, float]] = []
    theirs: list[dict[str, float]] = []
    for _ in range(bench.rounds):
        for side, figures in zip(sides, (ours, theirs), strict=True):
            figures.append(_one_turn(bench, side))
            say(f"{side.name}: {figures[-1]}")
    table = Table(("", *(side.name for side in sides), "Ratio"))
    for title in ours[0]:
        table.rows.append(compare_sides(title, [turn[title] for turn in ours], [turn[title] for turn in theirs]))
    how = (
        f"{_NODES} nodes with both roles and static voters, and a topic of {_PARTITIONS} partitions. The killed node"
        f" leads the quorum and the partition, and acks=all needs two replicas; {turns(bench.rounds)}."
    )
    return [Section("Three nodes without a second service", how, [table])]
