"""A topic with numbered records, and a task that stores them in an Iceberg table."""

from __future__ import annotations

import json
import threading
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer

from corral.kafka.client.properties import parse_client_properties
from corral.timeline.catalog import Catalog, UnknownDataSetError
from corral.timeline.database import Database
from corral.timeline.iceberg.link import Link
from corral.timeline.specification.short import read_short
from corral.timeline.tasks.sharing import ROOT
from corral.timeline.tasks.task import Limits, Task
from tests.support.waiting import wait_until

WAIT_S = 120
PARTITIONS = 4


class Topic:
    """Numbered records, and the table that should have each once."""

    def __init__(self, broker, name, home):
        broker.create_topic(name, partitions=PARTITIONS)
        self.name, self.home, self.written, self.link = name, home, 0, Link()
        self.given = {"topic": name, "servers": str(broker.address), "rollup": False, "dimensions": "all"}
        self.catalog = Catalog(home)
        self._producer = Producer({"bootstrap.servers": broker.address})

    def write(self, count=40):
        for number in range(self.written, self.written + count):
            self.send({"number": number}, partition=number % PARTITIONS)

    def send(self, value, **options):
        self._producer.produce(self.name, json.dumps(value), **options)
        assert not self._producer.flush(WAIT_S)
        self.written += 1

    def offsets(self):
        try:
            return self.catalog.manifest(self.name).offsets.get(self.name, {})
        except UnknownDataSetError:
            return {}

    def wait_for_all(self):
        wait_until(lambda: sum(self.offsets().values()) == self.written, "all records are stored", WAIT_S)

    def wait_for_members(self, client, count):
        wait_until(self.offsets, "the table has offsets", WAIT_S)
        group = f"{ROOT}/{self.catalog.manifest(self.name).table.uuid}"
        wait_until(lambda: client.exists(group) and len(client.get_children(group)) == count, "members", WAIT_S)

    def ask(self, sql):
        with Database(self.home) as database, database.query(sql) as result:
            return list(result)

    def check(self):
        assert Counter(self.ask(f"SELECT number FROM {self.name}")) == Counter((n,) for n in range(self.written))
        assert self.catalog.manifest(self.name).counters["processed"] == self.written


@contextmanager
def running(topic, commit_s, client=None):
    """A task in a thread. It is stopped, and so commits, at the end of the block."""
    given, stopped, failures = read_short(topic.given, Path()), threading.Event(), []
    properties = parse_client_properties(given.client, "test")
    limits = Limits(threads=1, commit_s=commit_s)
    task = Task(given, properties, topic.home, stopped, limits=limits, link=topic.link, zookeeper=client)

    def run():
        try:
            task.run()
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield task
    finally:
        stopped.set()
        thread.join()
    if failures:
        raise failures[0]
