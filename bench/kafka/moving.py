"""`corral move` copies one topic from one cluster to another."""

import subprocess
import sys
import time

from bench.harness import report
from bench.harness.bench import Bench
from bench.harness.brokers import Broker, CorralBroker, ask, running_broker
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds
from bench.harness.programs import run
from bench.harness.report import Section, Table
from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)

TOPIC = "moving"
_LIMIT_S = 120.0
_COPYING_S = 30.0
"""A copy that takes longer is not watched to the end."""
_LATEST = -1


def _records(broker: Broker) -> int:
    partition = ListOffsetsPartition(partition_index=0, timestamp=_LATEST)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=TOPIC, partitions=[partition])])
    (topic,) = ask(broker.port, request, 1, ListOffsetsResponse).topics
    return max(topic.partitions[0].offset, 0)


def _copy(bench: Bench, source: Broker) -> tuple[float, float, float]:
    """Records a second and CPU microseconds for each, while it copies; then the seconds from start to the first one."""
    count = _records(source)
    with running_broker(bench, CorralBroker()) as target, bench.directory() as directory:
        target.create_topic(TOPIC, 1)
        output = directory / "output"
        begun_s = time.monotonic()
        with output.open("wb") as file:
            ends = ["--from", source.address, "--to", target.address, "--topic", TOPIC]
            command = [sys.executable, "-m", "corral", "move", "run", "--once", *ends]
            process = subprocess.Popen(command, stdout=file, stderr=file)
        try:
            first_s = first_cpu_s = 0.0
            copied = before = 0
            while copied < count and not (before and time.monotonic() > first_s + _COPYING_S):
                now_s = time.monotonic()
                if (not before and now_s > begun_s + _LIMIT_S) or process.poll():
                    raise BenchError(f"only {copied} of {count} records were copied:\n{output.read_text()[-2000:]}")
                cpu_s = cpu_seconds(process.pid)
                copied = _records(target)
                if not before and copied:
                    first_s, first_cpu_s, before = now_s, cpu_s, copied
                time.sleep(0.02)
            last_s = time.monotonic()
            cpu_s = cpu_seconds(process.pid) or cpu_s
            copying = max(copied - before, 1)
            return copying / (last_s - first_s), (cpu_s - first_cpu_s) * 1e6 / copying, first_s - begun_s
        finally:
            process.kill()
            process.wait()


def measure(bench: Bench) -> list[Section]:
    """Copy the same topic in each round."""
    with running_broker(bench, CorralBroker()) as source:
        source.create_topic(TOPIC, 1)
        run("kafkaload", source.address, TOPIC, "-p", 5, "-w", 0, "-t", bench.measure_s)
        records = _records(source)
        rounds = [_copy(bench, source) for _ in range(bench.rounds)]
    table = Table(("", "corral move"))
    titles = ("records/s while copying", "CPU for each record, us", "process start to the first record, s")
    table.rows += zip(titles, map(report.spread, zip(*rounds, strict=True)), strict=True)
    how = f"{records:,} records of 100 bytes in batches of 16 KiB, one partition, {report.turns(bench.rounds)}."
    return [Section("Moving a topic", how, [table])]
