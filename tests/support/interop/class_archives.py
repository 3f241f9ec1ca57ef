"""Writes archives of the classes that Apache's servers load: with one, a JVM starts in half the time.

``tools/peers.sh`` runs this with the names of the peers that it has installed. The JVM itself writes an archive when it
ends, and finds out whether one fits: that of other jars or of another JVM is not used.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, Producer

from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, LIMIT_S, KafkaBroker
from tests.support.interop.kazoo_clients import ClientFactory
from tests.support.interop.kraft_broker import KraftBroker
from tests.support.interop.kraft_cluster import VERSIONS
from tests.support.interop.peers import APACHE_JARS, CLASS_ARCHIVE, KAFKA_JARS, SILENT_ARCHIVE, ApacheServer, java


def use_zookeeper(directory: Path, options: Sequence[str]) -> None:
    class ArchivingServer(ApacheServer):
        def command(self) -> Sequence[str]:
            return _with(options, super().command())

    with ArchivingServer(directory / "data") as server, ClientFactory(server.address) as clients:
        clients().create("/a", b"")


def use_kafka(directory: Path, options: Sequence[str]) -> None:
    with Server() as zookeeper:
        _use(KafkaBroker(APACHE, zookeeper.address, directory), options)


def use_kafka_4(jars: Path, directory: Path, options: Sequence[str]) -> None:
    _use(KraftBroker(directory, java(jars)), options)


def _use(broker: KafkaBroker, options: Sequence[str]) -> None:
    broker.command = _with(options, broker.command)
    with broker:
        settings = {"bootstrap.servers": broker.address, "log_level": 0}
        with Producer({**settings, "transactional.id": "a"}) as producer:
            producer.init_transactions(LIMIT_S)
            producer.begin_transaction()
            producer.produce("t", b"")
            producer.commit_transaction(LIMIT_S)
        with Consumer({**settings, "group.id": "a", "auto.offset.reset": "earliest"}) as consumer:
            consumer.subscribe(["t"])
            consumer.poll(LIMIT_S)
        broker.end(signal.SIGTERM)


def _with(options: Sequence[str], command: Sequence[str]) -> list[str]:
    return [command[0], *options, *command[1:]]


def write(jars: Path, use: Callable[[Path, Sequence[str]], None]) -> None:
    if (jars / CLASS_ARCHIVE).exists():
        return
    unfinished = jars / f"{CLASS_ARCHIVE}.new"
    unfinished.unlink(missing_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        use(Path(directory), [f"-XX:ArchiveClassesAtExit={unfinished}", SILENT_ARCHIVE])
    unfinished.replace(jars / CLASS_ARCHIVE)


if __name__ == "__main__":
    uses = {APACHE_JARS: use_zookeeper, KAFKA_JARS: use_kafka}
    uses |= {kafka_4: partial(use_kafka_4, kafka_4) for kafka_4 in VERSIONS.values()}
    for directory, use in uses.items():
        if directory.name in sys.argv[1:]:
            write(directory, use)
