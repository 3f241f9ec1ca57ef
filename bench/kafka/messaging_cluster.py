"""Three of Corral's brokers and three of Apache's in turn: replicated records, memory, start, loss of a leader."""

import time
from collections import defaultdict

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.broker_cluster import SESSION_MS, SIZE, BrokerCluster, running_cluster
from bench.harness.brokers import ApacheBroker, BrokerSide, CorralBroker, version_of_apache
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds, resident_mib
from bench.harness.programs import Figures, run
from bench.harness.report import Section, Table
from bench.kafka.messaging import LOAD_HEADER, SMALL, Load, compare_loads, compare_sides, run_load

_WARM_CPU_S = 90.0
"""CPU time that Apache's brokers get together before they are measured."""

LOADS = (
    Load("produce", "produce 100-byte records, 16 KiB batches, 5 in flight, 1 partition: MB/s", "produce", SMALL),
    Load("produce-3", "three such producers, 3 partitions: MB/s", "produce", f"{SMALL} -c 3 -n 3", SIZE),
    Load(
        "produce-large",
        "three producers of 1 KiB records, 256 KiB batches: MB/s",
        "produce",
        "-r 1024 -b 262144 -p 5 -c 3 -n 3",
        SIZE,
    ),
    Load("one", "one record in flight: records/s", "produce", "-r 100 -b 1", figure="ops_s"),
    Load("thirty", "thirty such producers: records/s", "produce", "-r 100 -b 1 -c 30 -n 3", SIZE, "ops_s"),
)
_OTHERS = {
    "start": "start of three processes until all know each other, ms",
    "idle": "resident memory of all three then, MiB",
    "loaded": "resident memory after all loads, MiB",
    "leader": "a leader is killed, to the next acknowledged record, ms",
    "controller": "the same if it is the controller, too, ms",
}
_Others = dict[str, tuple[list[float], list[float]]]


def measure(bench: Bench) -> list[Section]:
    """All loads on one cluster after the other, each on a topic of its own."""
    sides: tuple[BrokerSide, BrokerSide] = (CorralBroker(), ApacheBroker(bench.heap_mib))
    loads = [load for load in LOADS if not bench.works or load.name in bench.works]
    if not loads:
        raise BenchError(f"no such work; there are {', '.join(load.name for load in LOADS)}")
    results: dict[tuple[str, int], list[Figures]] = defaultdict(list)
    others: _Others = {name: ([], []) for name in _OTHERS}
    for round_number in range(1, bench.rounds + 1):
        for index, side in enumerate(sides):
            with running_cluster(bench, side) as cluster:
                begun_s = time.monotonic() - cluster.brokers[SIZE].ready_after_s
                cluster.wait_until_complete()
                others["start"][index].append((time.monotonic() - begun_s) * 1000)
                others["idle"][index].append(sum(map(resident_mib, cluster.pids)))
                _warm_up(cluster, side)
                for load in loads:
                    leaders = cluster.addresses(cluster.create_topic(load.name, load.partitions))
                    figures = run_load(bench, load, leaders, ",".join(map(str, cluster.pids)))
                    results[load.name, index].append(figures)
                    say(f"round {round_number}, {side.name}, {load.title}: {load.shown(figures):,.1f}")
                others["loaded"][index].append(sum(map(resident_mib, cluster.pids)))
                _kill_leaders(cluster, others, index)
    table = Table(LOAD_HEADER)
    for load in loads:
        table.rows.append(compare_loads(load, results[load.name, 0], results[load.name, 1]))
    rest = Table(("", "Corral", "Apache", "ratio"))
    for name, title in _OTHERS.items():
        rest.rows.append(compare_sides(title, *others[name]))
    how = (
        f"`kafkaload`, `acks=all`, {SIZE} replicas, {bench.measure_s} s each on a new topic, "
        f"{report.turns(bench.rounds)}. CPU is that of all brokers for each request. Both sides have the same "
        f"properties, sessions of {SESSION_MS / 1000:g} s, and one Corral server for coordination. Apache Kafka "
        f"{version_of_apache()} gets {_WARM_CPU_S:g} s of CPU time before it is measured, and each of its brokers a "
        f"heap of {bench.heap_mib} MiB at most."
    )
    return [Section("Three brokers", how, [table, rest])]


def _warm_up(cluster: BrokerCluster, side: BrokerSide) -> None:
    leaders = cluster.addresses(cluster.create_topic("warm", SIZE))
    run("kafkaload", leaders, "produce", "warm", *SMALL.split(), "-c", 3, "-n", 3, "-w", 0, "-t", 1)
    while isinstance(side, ApacheBroker) and sum(map(cpu_seconds, cluster.pids)) < _WARM_CPU_S:
        run("kafkaload", leaders, "produce", "warm", "-b", 1, "-c", 30, "-n", 3, "-w", 0, "-t", 5)
        run("kafkaload", leaders, "produce", "warm", *SMALL.split(), "-c", 3, "-n", 3, "-w", 0, "-t", 2)


def _kill_leaders(cluster: BrokerCluster, others: _Others, index: int) -> None:
    """Kill a broker that is not the controller, then the controller. One broker is left."""
    leaders = cluster.create_topic("killed", SIZE)
    controller = cluster.controller()
    for name, partition in (
        ("leader", next(each for each, leader in enumerate(leaders) if leader != controller)),
        ("controller", leaders.index(controller)),
    ):
        took_s = cluster.kill(leaders[partition], "killed", partition)
        others[name][index].append(took_s * 1000)
        say(f"{_OTHERS[name]}: {took_s * 1000:,.0f}")
