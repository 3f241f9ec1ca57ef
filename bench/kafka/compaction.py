"""Compaction of one log by Corral's broker and by Apache Kafka's in turn."""

import random
import time
from collections import defaultdict
from pathlib import Path

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.brokers import (
    Broker,
    ask,
    chosen_sides,
    running_broker,
    until,
)
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds
from bench.harness.report import Section, Table
from corral.kafka.protocol.messages.configs import (
    IncrementalAlterConfigsAlterableConfig,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource,
    IncrementalAlterConfigsResponse,
)
from corral.kafka.protocol.messages.data import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from corral.kafka.records.batch import Record, build_batch

_KEYS = 400_000
_BATCHES = 1000
_RECORDS = 1000
"""In each batch."""
_VALUE = bytes(range(100))
_TURNS = 3
"""A JVM compiles what is hot first, so only the last topic of each broker counts."""
_TOPIC = 2
_SETTINGS = "log.cleaner.backoff.ms=20\nlog.segment.bytes=33554432\n"


def measure(bench: Bench) -> list[Section]:
    """The time and the CPU time that one log takes."""
    chance = random.Random(1)
    batches = [_batch(chance) for _ in range(_BATCHES)]
    size = sum(map(len, batches))
    sides = chosen_sides(bench)
    found: dict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in sides])
    for round_number in range(1, bench.rounds + 1):
        for index, side in enumerate(sides):
            with running_broker(bench, side, _SETTINGS) as broker:
                for turn in range(_TURNS):
                    took_s, cpu_s, left = _compact(broker, f"log-{turn}", batches)
                    say(f"round {round_number}, {side.name}, log {turn + 1}: {took_s:.2f} s, {cpu_s:.2f} s CPU, {left}")
                found["time"][index].append(size / 1e6 / took_s)
                found["cpu"][index].append(cpu_s * 1e9 / _BATCHES / _RECORDS)
                found["left"][index].append(left / 1e6)
    table = Table(("", *(side.name for side in sides)))
    for name, title in (("time", "MB/s"), ("cpu", "CPU for a record, ns"), ("left", "MB left")):
        table.rows.append((title, *map(report.spread, found[name])))
    how = (
        f"{_BATCHES * _RECORDS:,} records of {len(_VALUE)} bytes with {_KEYS:,} keys, {size / 1e6:.0f} MB, "
        f"{report.turns(bench.rounds)}. Each broker has compacted {_TURNS - 1} such logs before."
    )
    return [Section("Compaction", how, [table])]


def _batch(chance: random.Random) -> bytes:
    now_ms = int(time.time() * 1000)
    keys = [b"key-%08d" % chance.randrange(_KEYS) for _ in range(_RECORDS)]
    return bytes(build_batch([Record(number, now_ms, key, _VALUE) for number, key in enumerate(keys)]))


def _compact(broker: Broker, topic: str, batches: list[bytes]) -> tuple[float, float, int]:
    """Seconds, seconds of CPU, and the bytes that are left."""
    broker.create_topic(topic, 1)
    for batch in batches:
        data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=batch)])
        answer = ask(broker.port, ProduceRequest(acks=1, timeout_ms=30_000, topic_data=[data]), 8, ProduceResponse)
        if answer.responses[0].partition_responses[0].error_code:
            raise BenchError(f"{topic}: a batch was refused")
    before_s, cpu_before_s = time.monotonic(), cpu_seconds(broker.process.pid)
    setting = IncrementalAlterConfigsAlterableConfig(name="cleanup.policy", value="compact")
    resource = IncrementalAlterConfigsResource(resource_type=_TOPIC, resource_name=topic, configs=[setting])
    answers = ask(broker.port, IncrementalAlterConfigsRequest(resources=[resource]), 0, IncrementalAlterConfigsResponse)
    if answers.responses[0].error_code:
        raise BenchError(f"{topic}: {answers.responses[0].error_message}")
    # Both brokers write this file when a log is done.
    checkpoint = broker.log_directory / "cleaner-offset-checkpoint"
    until(lambda: f"{topic} 0 " in checkpoint.read_text())
    took_s, cpu_s = time.monotonic() - before_s, cpu_seconds(broker.process.pid) - cpu_before_s
    return took_s, cpu_s, _size(broker.log_directory / f"{topic}-0")


def _size(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.glob("*.log"))
