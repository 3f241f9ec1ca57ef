"""One broker with ten times the usual number of partitions, members and bytes: Corral's and Apache's in turn."""

import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.brokers import (
    Broker,
    chosen_sides,
    running_broker,
    until,
)
from bench.harness.processes import resident_mib
from bench.harness.programs import program, run
from bench.harness.report import Section, Table
from bench.kafka.group_members import rebalance_s
from corral.kafka.protocol.messages.topics import CreatableTopic

_TOPICS = 1000
_PARTITIONS = 10
_TOPICS_AT_ONCE = 100
_MEMBERS = 1000
_SETTINGS = "group.initial.rebalance.delay.ms=5000\nlog.cleaner.backoff.ms=1000\n"
"""All members get time to join for the first time, and compaction always has something to do."""
_FILLING_S = 5

_FIGURES = {
    "create": f"creating {_TOPICS:,} topics with {_PARTITIONS} partitions each, s",
    "memory": "resident memory then, MiB",
    "usual": "one record in flight then: p99.9, ms",
    "compaction": "the same while segments roll and compaction runs: p99.9, ms",
    "rebalance": f"{_MEMBERS:,} members of a group join again, s",
    "filled": "resident memory with the log filled, MiB",
    "stop": "SIGTERM to the end of the process, s",
    "start": "process start to the next acknowledged record, s",
    "crash": "the same after `kill -9`, s",
}


def measure(bench: Bench) -> list[Section]:
    """The figures of all sides, one after the other."""
    sides = chosen_sides(bench)
    found: dict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in sides])
    for round_number in range(1, bench.rounds + 1):
        for index, side in enumerate(sides):
            with running_broker(bench, side, _SETTINGS) as broker:
                for name, figure in _measure_one(bench, broker):
                    found[name][index].append(figure)
                    say(f"round {round_number}, {side.name}, {_FIGURES[name]}: {report.number(figure)}")
    table = Table(("", *(side.name for side in sides)))
    for name, title in _FIGURES.items():
        table.rows.append((title, *map(report.spread, found[name])))
    how = (
        f"One broker with {_TOPICS * _PARTITIONS:,} partitions and {bench.log_gb} GB of log, "
        f"{report.turns(bench.rounds)}."
    )
    return [Section("Ten times the usual size", how, [table])]


def _measure_one(bench: Bench, broker: Broker) -> Iterator[tuple[str, float]]:
    broker.create_topic("one", 1)
    begun_s = time.monotonic()
    for first in range(0, _TOPICS, _TOPICS_AT_ONCE):
        numbers = range(first, first + _TOPICS_AT_ONCE)
        broker.create_topics(
            [CreatableTopic(name=f"t{number}", num_partitions=_PARTITIONS, replication_factor=1) for number in numbers]
        )
    yield "create", time.monotonic() - begun_s
    yield "memory", resident_mib(broker.process.pid)
    yield "usual", _slowest_ms(bench, broker)
    broker.create_topic("compacted", 1, cleanup_policy="compact", segment_bytes="4194304")
    with _load(broker, "compacted", "-k", 1, "-r", 1024, "-b", 65536, "-t", bench.warm_up_s + bench.measure_s):
        yield "compaction", _slowest_ms(bench, broker)
    yield "rebalance", rebalance_s(broker.port, _MEMBERS)
    broker.create_topic("filled", 1)
    written = 0.0
    while written < bench.log_gb * 1000:
        load = ("-r", 1024, "-b", 262144, "-p", 5, "-w", 0, "-t", _FILLING_S)
        written += run("kafkaload", broker.address, "filled", *load)[-1]["mb_s"] * _FILLING_S
    yield "filled", resident_mib(broker.process.pid)
    begun_s = time.monotonic()
    broker.stop()
    yield "stop", time.monotonic() - begun_s
    yield "start", _restart_s(broker)
    broker.kill()
    yield "crash", _restart_s(broker)


def _slowest_ms(bench: Bench, broker: Broker) -> float:
    """p99.9 of one record in flight."""
    options = ("-r", 100, "-b", 1, "-w", bench.warm_up_s, "-t", bench.measure_s)
    return run("kafkaload", broker.address, "one", *options)[-1]["p999_us"] / 1000


@contextmanager
def _load(broker: Broker, topic: str, *options: str | int) -> Iterator[None]:
    """Another load beside the measured one."""
    command = [str(program("kafkaload")), broker.address, topic, *map(str, options)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def _restart_s(broker: Broker) -> float:
    begun_s = time.monotonic()
    broker.start()
    broker.wait_until_answering()
    until(lambda: broker.accepts("one", 0))
    return time.monotonic() - begun_s
