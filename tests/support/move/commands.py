"""Topics, records and commands for tests of ``corral move``."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any, Final

from click.testing import CliRunner
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from corral.cli.move.command import move
from corral.testing import Broker

if TYPE_CHECKING:
    pass

LIMIT_S: Final = 120
NOW_MS: Final = time.time_ns() // 1_000_000


def run(brokers: tuple[Broker, Broker], name: str, *arguments: str, status: int = 0, has_topic: bool = True) -> str:
    """A command for the topics and the move of one test."""
    source, target = brokers
    ends = ["--from", source.address, "--to", target.address, "--name", name]
    if has_topic:
        ends += ["--topic", f"{name}*"]
    result = CliRunner().invoke(move, [*arguments, *ends])
    assert result.exit_code == status, result.output
    return result.output


def status(brokers: tuple[Broker, Broker], name: str) -> dict[str, tuple[int, int]]:
    """The copied and the missing records of each topic."""
    rows = [json.loads(line) for line in run(brokers, name, "status", "--json").splitlines() if line[0] == "{"]
    return {row["topic"]: (row["copied"], row["lag"]) for row in rows}


def create(broker: Broker, topic: str, partitions: int = 1, **config: str) -> None:
    admin = AdminClient({"bootstrap.servers": broker.address})
    for future in admin.create_topics([NewTopic(topic, partitions, 1, config=config)]).values():
        future.result()


def write(
    broker: Broker, topic: str, numbers: range, transactional_id: str | None = None, *, aborts: bool = False
) -> None:
    settings: dict[str, Any] = {"bootstrap.servers": broker.address}
    if transactional_id is not None:
        settings["transactional.id"] = transactional_id
    producer = Producer(settings)
    if transactional_id is not None:
        producer.init_transactions()
        producer.begin_transaction()
    for number in numbers:
        headers = {"n": str(number)}
        producer.produce(topic, str(number), f"k{number}", number % 2, headers=headers, timestamp=NOW_MS)
    if transactional_id is None:
        producer.flush()
    elif aborts:
        producer.flush()
        producer.abort_transaction()
    else:
        producer.commit_transaction()


def read(broker: Broker, group: str, topic: str, count: int) -> list[int]:
    """The next records of a group, which it then commits."""
    consumer = Consumer(
        {
            "bootstrap.servers": broker.address,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
        }
    )
    consumer.subscribe([topic])
    found: list[int] = []
    limit = time.monotonic() + LIMIT_S
    while len(found) < count and time.monotonic() < limit:
        message = consumer.poll(0.1)
        if message is not None and message.error() is None:
            found.append(int(message.value() or b""))
            consumer.commit(message, asynchronous=False)
    consumer.close()
    return found
