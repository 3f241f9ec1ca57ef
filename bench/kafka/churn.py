"""Topics, groups, producers and connections that come and go: the memory of Corral's broker over time."""

import threading
import time
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import ExitStack
from itertools import count
from statistics import median

from confluent_kafka import Consumer, Producer, TopicPartition

from bench.harness import plot, results
from bench.harness.bench import Bench, say
from bench.harness.broker_cluster import BrokerCluster, running_cluster
from bench.harness.brokers import CorralBroker
from bench.harness.errors import BenchError
from bench.harness.report import Section
from bench.harness.results import Result

_SETTINGS = (
    "producer.id.expiration.ms=30000\n"
    "producer.id.expiration.check.interval.ms=10000\n"
    "transactional.id.expiration.ms=30000\n"
    "offsets.retention.minutes=1\n"
    "offsets.retention.check.interval.ms=10000\n"
    "log.segment.delete.delay.ms=1000\n"
    "auto.create.topics.enable=false\n"
)
"""By default a broker has to remember producers for a day, and groups and transactional ids for a week."""
_LASTING_TOPIC = "lasting"
_APPLICATIONS = 12
_PARTITIONS = 4
_RECORDS = 20
_SAMPLE_S = 2
_LIMIT_S = 60


def measure(bench: Bench) -> list[Section]:
    """The second quarter of the run is compared with the last one: by then the first state has expired."""
    samples: list[tuple[float, float]] = []
    numbers = count()
    interrupted = threading.Event()
    with ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(bench, CorralBroker(), 1, _SETTINGS))
        pool = stack.enter_context(ThreadPoolExecutor(_APPLICATIONS))
        stack.callback(interrupted.set)
        cluster.create_topic(_LASTING_TOPIC, _PARTITIONS)
        begun_s = time.monotonic()

        def churn() -> None:
            while time.monotonic() < begun_s + bench.churn_s and not interrupted.is_set():
                _live_once(cluster, next(numbers))

        running = {pool.submit(churn) for _ in range(_APPLICATIONS)}
        while running:
            samples.append(((time.monotonic() - begun_s) / 60, cluster.resident_mib()))
            ended, running = wait(running, _SAMPLE_S, FIRST_EXCEPTION)
            for application in ended:
                application.result()
            if len(samples) % 15 == 1:
                say(f"minute {samples[-1][0]:.1f}: {samples[-1][1]:.1f} MiB")
    title = f"{next(numbers):,} topics, groups and producers in {bench.churn_s / 60:g} minutes"
    quarter = max(len(samples) // 4, 1)
    early, late = (median(mib for _, mib in part) for part in (samples[quarter : 2 * quarter], samples[-quarter:]))
    result = Result("churn", "memory", title)
    result.add(CorralBroker.name, {"memory_mib": late, "growth_mib": late - early})
    if bench.saves:
        line = plot.Line("broker and ZooKeeper", samples)
        picture = plot.svg(plot.Plot(title, "minutes", "resident MiB", [line]))
        results.replace_text(results.FILE.with_name("churn.svg"), picture)
    return [results.section("churn", [results.keep(bench, result)])]


def _live_once(cluster: BrokerCluster, number: int) -> None:
    """Every name is new. The kinds of producer and of group alternate, and both are left to expire."""
    name = f"churn-{number}"
    common = {"bootstrap.servers": cluster.brokers[1].address, "client.id": name, "log_level": 3}
    cluster.create_topic(name, _PARTITIONS)
    is_transactional = bool(number % 2)
    producer = Producer(common | ({"transactional.id": name} if is_transactional else {"enable.idempotence": True}))
    if is_transactional:
        producer.init_transactions(_LIMIT_S)
        producer.begin_transaction()
    for index in range(_RECORDS):
        for topic in (name, _LASTING_TOPIC):
            producer.produce(topic, b"value", partition=index % _PARTITIONS)
    producer.flush(_LIMIT_S)
    if is_transactional:
        producer.commit_transaction(_LIMIT_S)
    group = {"group.id": name, "group.protocol": ("classic", "consumer")[number // 2 % 2]}
    consumer = Consumer(common | group | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
    try:
        consumer.subscribe([name])
        messages = consumer.consume(_RECORDS, _LIMIT_S)
        if len(messages) != _RECORDS or any(message.error() for message in messages):
            raise BenchError(f"{name}: the consumer has not received its {_RECORDS} records")
        consumer.commit(asynchronous=False)
        consumer.commit(offsets=[TopicPartition(_LASTING_TOPIC, 0, number)], asynchronous=False)
    finally:
        consumer.close()
    cluster.delete_topic(name)
