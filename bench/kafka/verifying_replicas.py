"""`corral cluster verify`: its rate beside kafka-consumer-perf-test.sh, and its memory for a topic with many keys."""

import json
import os
import subprocess
import sys
from typing import NamedTuple

from confluent_kafka import Producer

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.broker_cluster import BrokerCluster, running_cluster
from bench.harness.brokers import ApacheBroker, CorralBroker, until
from bench.harness.errors import BenchError
from bench.harness.report import Section
from bench.harness.results import Result
from bench.harness.sides import java

RECORDS = int(os.environ.get("VERIFY_RECORDS", "10000000"))
_VALUE = bytes(range(100))
_REPEATED_KEYS = 20_000
_SETTINGS = "log.cleaner.backoff.ms=200\noffsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n"


class _Run(NamedTuple):
    output: str
    cpu_s: float
    peak_mib: float


def _run(command: list[str], bench: Bench) -> _Run:
    environment = os.environ | {"XDG_STATE_HOME": str(bench.base.absolute())}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        output = process.stdout.read() if process.stdout else ""
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise BenchError(f"{' '.join(command)} has failed:\n{output[-2000:]}")
    return _Run(output, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)


def _write(address: str, topic: str, keys: range) -> None:
    producer = Producer({"bootstrap.servers": address, "linger.ms": 50, "batch.size": 16384})
    for key in keys:
        while len(producer) > 50_000:
            producer.poll(0.01)
        producer.produce(topic, _VALUE, b"%012d" % key)
    if producer.flush(300):
        raise BenchError(f"not all records of {topic} were written")


def _verify(bench: Bench, address: str, topic: str) -> dict[str, float]:
    """Each replica's records count, as each is read. The rate is without the start of the process."""
    run = _run([sys.executable, "-m", "corral", "cluster", "verify", "--json", "-b", address, "--topic", topic], bench)
    found = json.loads(run.output)
    records = sum((row["end"] - row["start"]) * len(row["replicas"]) for row in found["partitions"])
    say(f"cluster verify, {topic}: {found['bytes'] / 1e6:.0f} MB in {found['seconds']} s, {run.cpu_s:.1f} s of CPU")
    return {"records_s": records / found["seconds"], "cpu_us": run.cpu_s / records * 1e6, "peak_mib": run.peak_mib}


def _consume(bench: Bench, address: str, topic: str) -> dict[str, float]:
    """The rate is without the start of the JVM and without joining the group."""
    tool = [
        java(),
        "-Xmx512M",
        "-cp",
        ApacheBroker(is_kraft=True).class_path,
        "org.apache.kafka.tools.ConsumerPerformance",
    ]
    options = ["--bootstrap-server", address, "--topic", topic, "--num-records", str(RECORDS), "--timeout", "120000"]
    run = _run([*tool, *options], bench)
    titles, values = (line.split(", ") for line in run.output.splitlines()[-2:])
    found = dict(zip(titles, values, strict=True))
    records = int(found["data.consumed.in.nMsg"])
    return {"records_s": float(found["fetch.nMsg.sec"]), "cpu_us": run.cpu_s / records * 1e6, "peak_mib": run.peak_mib}


def _compact_differently(cluster: BrokerCluster, topic: str) -> None:
    """Broker 3 keeps some records that the others have removed, so that every key has to be followed."""
    first, _, third = cluster.brokers.values()
    cluster.controller().create_topic(
        topic, 1, 3, cleanup_policy="compact", segment_bytes=str(1 << 20), min_cleanable_dirty_ratio="0.01"
    )
    for _ in range(2):
        _write(first.address, topic, range(_REPEATED_KEYS))

    def size(directory: str) -> int:
        return sum(
            entry.stat().st_size for entry in os.scandir(f"{directory}/{topic}-0") if entry.name.endswith(".log")
        )

    until(lambda: size(str(first.log_directory)) < 0.8 * size(str(third.log_directory)))


def measure(bench: Bench) -> list[Section]:
    """All topics have one partition, with records of 112 bytes in batches of 16 KiB."""
    measured = []
    with running_cluster(bench, CorralBroker(), 3, _SETTINGS) as cluster:
        first, _, third = cluster.brokers.values()
        third.stop()
        with third.log_directory.with_name("3.properties").open("a") as properties:
            properties.write("log.cleaner.enable=false\n")
        third.start()
        third.wait_until_answering()
        cluster.wait_until_complete()
        cluster.controller().create_topic("single", 1, 1)
        cluster.controller().create_topic("replicated", 1, 3)
        _compact_differently(cluster, "compacted")
        titles = {
            "single": "one replica",
            "replicated": "three replicas",
            "compacted": "three replicas, compacted differently",
        }
        for topic, title in titles.items():
            _write(first.address, topic, range(_REPEATED_KEYS, _REPEATED_KEYS + RECORDS))
            result = Result("cluster-verify", topic, f"`cluster verify`, {RECORDS:,} keys, {title}")
            for _ in range(bench.rounds):
                result.add(results.OURS, _verify(bench, first.address, topic))
                result.add("kafka-consumer-perf-test.sh", _consume(bench, first.address, topic))
            measured.append(results.keep(bench, result))
            cluster.delete_topic(topic)
    return [results.section("verifying replicas", measured)]
