"""An application with schemas, a compacted topic and two groups moves from Apache Kafka 4 to Corral and back.

The steps are those of docs/kafka/moving.md. ``CORRAL_PROGRAM`` names an installed ``corral`` to take them with.
"""

from __future__ import annotations

import importlib
import json
import os
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.serialization import SerializationContext

from corral.testing import Broker, SchemaRegistry
from tests.support.interop.kraft_broker import KraftBroker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.interop, pytest.mark.soak, pytest.mark.timeout(1200)]

TOPICS = {"orders": (2, {}), "payments": (2, {}), "prices": (1, {"cleanup.policy": "compact"})}
ROUND = 20
LIMIT_S = 300
WITHOUT_EXTRAS = (
    "import runpy, sys;"
    "sys.modules.update(dict.fromkeys(['fastavro', 'google.protobuf', 'grpc_tools', 'jsonschema', 'orjson']));"
    "runpy.run_module('corral', run_name='__main__')"
)
PROGRAM = [os.environ["CORRAL_PROGRAM"]] if "CORRAL_PROGRAM" in os.environ else [sys.executable, "-c", WITHOUT_EXTRAS]


def confluent(module=""):
    """Only the extra ``dev`` has what these modules need."""
    return importlib.import_module(f"confluent_kafka.schema_registry{module}")


def avro(name, *fields):
    rows = [{"name": field, "type": "long", "default": 0} for field in fields]
    return json.dumps({"type": "record", "name": name, "fields": rows})


def payment_class():
    """A message that imports another file, so that its schema has a reference."""
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

    pool, field = descriptor_pool.DescriptorPool(), descriptor_pb2.FieldDescriptorProto
    number = {"label": field.LABEL_OPTIONAL, "type": field.TYPE_INT64, "number": 1}
    money = {"label": field.LABEL_OPTIONAL, "type": field.TYPE_MESSAGE, "number": 2, "type_name": ".Money"}
    for name, imports, fields in (
        ("Money", [], [field(name="cents", **number)]),
        ("Payment", ["Money.proto"], [field(name="number", **number), field(name="money", **money)]),
    ):
        messages = [descriptor_pb2.DescriptorProto(name=name, field=fields)]
        file = {"name": f"{name}.proto", "syntax": "proto3", "dependency": imports, "message_type": messages}
        pool.Add(descriptor_pb2.FileDescriptorProto(**file))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Payment"))


class Shop:
    """Writes numbered records, and remembers what each group has read."""

    def __init__(self, stack):
        self._stack = stack
        self._message = payment_class()
        self.written = defaultdict(list)
        self.read = {group: defaultdict(list) for group in ("billing", "shipping")}

    def _connect(self, url):
        return self._stack.enter_context(confluent().SchemaRegistryClient({"url": url}))

    def produce(self, site, *further_fields):
        address, url = site
        client, first = self._connect(url), sum(map(len, self.written.values()))
        serializers = {
            "orders": confluent(".avro").AvroSerializer(client, avro("Order", "number", "cents", *further_fields)),
            "prices": confluent(".avro").AvroSerializer(client, avro("Price", "cents", "number")),
            "payments": confluent(".protobuf").ProtobufSerializer(self._message, client),
        }
        producer = Producer({"bootstrap.servers": address, "compression.type": "lz4", "enable.idempotence": True})
        for number in range(first, first + ROUND * len(TOPICS)):
            topic, cents = [*TOPICS][number % len(TOPICS)], number + 4999
            value = {"number": number, "cents": cents}
            value = self._message(number=number, money={"cents": cents}) if topic == "payments" else value
            partition = number % TOPICS[topic][0]
            data = serializers[topic](value, SerializationContext(topic, "value"))
            producer.produce(topic, data, b"k%d" % (number % 7), partition)
            self.written[topic, partition].append((number, cents))
        assert not producer.flush(LIMIT_S)

    def consume(self, group, site, *, leaving=0):
        """Read all but some records with a new consumer, which has no other schemas than its registry's."""
        address, url = site
        client, read = self._connect(url), self.read[group]
        of_avro = confluent(".avro").AvroDeserializer(client)
        of_protobuf = confluent(".protobuf").ProtobufDeserializer(self._message, schema_registry_client=client)
        settings = {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_committed"}
        # Only the very first start may choose its offsets.
        settings["auto.offset.reset"] = "latest" if read else "earliest"

        def is_done():
            if (message := consumer.poll(0.1)) is not None and not message.error():
                context = SerializationContext(message.topic(), "value")
                if message.topic() == "payments":
                    payment = of_protobuf(message.value(), context)
                    value = {"number": payment.number, "cents": payment.money.cents}
                else:
                    value = of_avro(message.value(), context)
                read[message.topic(), message.partition()].append((value["number"], value["cents"]))
                consumer.commit(message, asynchronous=False)
            unread = sum(map(len, self.written.values())) - sum(map(len, read.values()))
            return unread <= leaving and read.keys() == self.written.keys()

        with closing(Consumer({"bootstrap.servers": address, **settings})) as consumer:
            consumer.subscribe([*TOPICS])
            deadline = time.monotonic() + LIMIT_S
            while not is_done():
                assert time.monotonic() < deadline, read


def move(source, target, *arguments):
    command = [*PROGRAM, "move", *arguments, "--from", source[0], "--to", target[0]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
    for word in ("another writer", "has no schemas", "skips", "again", "Traceback"):
        assert word not in done.stderr
    return done.stdout


@contextmanager
def following(source, target):
    process = subprocess.Popen([*PROGRAM, "move", "run", "--from", source[0], "--to", target[0]])
    try:
        yield
        wait_until(
            lambda: not any(json.loads(row)["lag"] for row in move(source, target, "status", "--json").splitlines())
        )
        process.terminate()
        assert process.wait(LIMIT_S) == 0
    finally:
        process.kill()
        process.wait()


def test_there_and_back(tmp_path):
    with (
        KraftBroker(tmp_path) as kafka,
        SchemaRegistry(kafka.address) as old_registry,
        Broker() as broker,
        SchemaRegistry(broker.address) as new_registry,
        ExitStack() as stack,
    ):
        shop = Shop(stack)
        old, new = (kafka.address, old_registry.url), (broker.address, new_registry.url)
        admin = AdminClient({"bootstrap.servers": kafka.address})
        topics = [NewTopic(name, count, 1, config=config) for name, (count, config) in TOPICS.items()]
        for future in admin.create_topics(topics).values():
            future.result()
        shop.produce(old)
        for group, leaving in (("billing", 5), ("shipping", 0)):
            shop.consume(group, old, leaving=leaving)

        move(old, new, "plan")
        with following(old, new):
            shop.produce(old)
            shop.consume("shipping", old, leaving=7)
            move(old, new, "cutover", *shop.read, "--wait", str(LIMIT_S))
            shop.produce(old, "discount")
        move(old, new, "verify")
        shop.consume("billing", new, leaving=3)

        with following(new, old):
            shop.produce(new, "discount", "tax")
            for group, leaving in (("billing", 11), ("shipping", 0)):
                shop.consume(group, new, leaving=leaving)
            move(old, new, "cutover", *shop.read, "--back", "--wait", str(LIMIT_S))
            shop.produce(new, "discount", "tax")
        move(new, old, "verify")

        shop.produce(old, "discount", "tax")
        for group, read in shop.read.items():
            shop.consume(group, old)
            assert read == shop.written
