"""`corral move` and MirrorMaker 2 in turn: one topic from one cluster to another."""

import subprocess
import sys
import time
from pathlib import Path

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.brokers import Broker, CorralBroker, ask, running_broker
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds
from bench.harness.programs import run
from bench.harness.report import Section, Table
from bench.harness.sides import REPOSITORY, java
from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)

TOPIC = "moving"
_LIMIT_S = 120.0
_COPYING_S = 30.0
"""A side that takes longer is not watched to the end."""
_LATEST = -1
_MIRROR = """\
clusters = old, new
old.bootstrap.servers = {source}
new.bootstrap.servers = {target}
old->new.enabled = true
old->new.topics = {topic}
new->old.enabled = false
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor = 1
offset-syncs.topic.replication.factor = 1
checkpoints.topic.replication.factor = 1
heartbeats.topic.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
config.storage.replication.factor = 1
emit.heartbeats.enabled = false
tasks.max = 1
new.producer.compression.type = none
"""


def _records(broker: Broker) -> int:
    partition = ListOffsetsPartition(partition_index=0, timestamp=_LATEST)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=TOPIC, partitions=[partition])])
    (topic,) = ask(broker.port, request, 1, ListOffsetsResponse).topics
    return max(topic.partitions[0].offset, 0)


def _command(side: int, bench: Bench, source: Broker, target: Broker, directory: Path) -> list[str]:
    if side == 0:
        ends = ["--from", source.address, "--to", target.address, "--topic", TOPIC]
        return [sys.executable, "-m", "corral", "move", "run", "--once", *ends]
    settings = directory / "mirror.properties"
    settings.write_text(_MIRROR.format(source=source.address, target=target.address, topic=TOPIC))
    jars = ":".join(f"{REPOSITORY / '.peers' / name}/*" for name in ("kafka", "mirror-maker"))
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    return [java(), f"-Xmx{bench.heap_mib}m", "-cp", jars, main, str(settings)]


def _copy(side: int, bench: Bench, source: Broker) -> tuple[float, float, float]:
    """Records a second and CPU microseconds for each, while it copies; then the seconds from start to the first one."""
    count = _records(source)
    with running_broker(bench, CorralBroker()) as target, bench.directory() as directory:
        target.create_topic(TOPIC, 1)
        output = directory / "output"
        begun_s = time.monotonic()
        with output.open("wb") as file:
            process = subprocess.Popen(_command(side, bench, source, target, directory), stdout=file, stderr=file)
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
    """Copy the same topic with both, in turn."""
    results: tuple[list[tuple[float, float, float]], ...] = ([], [])
    with running_broker(bench, CorralBroker()) as source:
        source.create_topic(TOPIC, 1)
        run("kafkaload", source.address, "produce", TOPIC, "-p", 5, "-w", 0, "-t", bench.measure_s)
        records = _records(source)
        for round_number in range(1, bench.rounds + 1):
            for side, name in enumerate(("corral move", "MirrorMaker 2")):
                found = _copy(side, bench, source)
                results[side].append(found)
                rate, cpu_us, seconds = found
                copying = f"{rate:,.0f} records/s, {cpu_us:.2f} us of CPU each"
                say(f"round {round_number}, {name}: {copying}, the first after {seconds:.1f} s")
    table = Table(("", "corral move", "MirrorMaker 2", "ratio"))
    titles = ("records/s while copying", "CPU for each record, us", "process start to the first record, s")
    for index, title in enumerate(titles):
        ours, theirs = ([found[index] for found in side] for side in results)
        table.rows.append(report.compare_sides(title, ours, theirs))
    how = (
        f"{records:,} records of 100 bytes in batches of 16 KiB, one partition, {report.turns(bench.rounds)}. Both "
        "brokers are Corral's. `corral move` copies in transactions, MirrorMaker with its defaults, so at least once."
    )
    return [Section("Moving a topic", how, [table])]
