"""The sample shop: ``python -m corral.ops.demo.shop BROKERS ZOOKEEPER [CLIENT_FILE]``. It runs until it is killed."""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import random
import secrets
import sys
import time
from typing import Final

import confluent_kafka

from corral import client
from corral.kafka.admin.acls import AclBinding, create_acls
from corral.kafka.admin.quotas import alter_quotas
from corral.kafka.admin.topics import NewTopic, create_topics, wait_for_leaders
from corral.kafka.admin.users import set_password
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.librdkafka import make_consumer, make_producer
from corral.kafka.client.properties import ClientProperties
from corral.kafka.security.acls import Entry, Operation, Pattern, PatternType, Permission, ResourceType
from corral.ops.demo.orders import PRODUCTS, OrderEvents, OrderSource, OrderTable
from corral.recipes import Lock
from corral.sasl.scram import ITERATIONS_MIN

READY: Final = "the shop has {} orders"
HAS_SHARE_CONSUMER: Final = hasattr(confluent_kafka, "ShareConsumer")
_BRIEF: Final = {"retention.ms": "3600000", "segment.ms": "600000"}
"""A demo that is left running must not fill the disk."""
_TOPICS: Final = {
    "page-views": NewTopic(6, 1, _BRIEF),
    "emails": NewTopic(1, 1, _BRIEF),
    "stock": NewTopic(1, 1, {"cleanup.policy": "compact", "segment.ms": "600000"}),
}
_ACLS: Final = (
    ("storefront", Operation.WRITE, Pattern(ResourceType.TOPIC, "page-views")),
    ("analytics", Operation.READ, Pattern(ResourceType.TOPIC, "page-", PatternType.PREFIXED)),
    ("analytics", Operation.READ, Pattern(ResourceType.GROUP, "analytics")),
    ("mailer", Operation.READ, Pattern(ResourceType.TOPIC, "emails")),
)
_TICK_S: Final = 0.25
_VIEWS_PER_S: Final = 60
_VIEWS_BEHIND: Final = 1500
"""The page views that are there before the group ``analytics`` begins. It reads at their average rate."""


class Shop:
    """The producers, consumers and lock holders, on one event loop. No call of a Kafka client waits."""

    def __init__(self, brokers: str, client_file: str | None) -> None:
        self._properties = ClientProperties(bootstrap_servers=brokers)
        self._rng = random.Random()
        self._producer = make_producer(self._properties, {"linger.ms": 50})
        self._source = OrderSource(self._rng)
        self._orders = OrderEvents(self._producer) if client_file is None else OrderTable(client_file, self._rng)

    async def prepare(self, zk: client.Client) -> int:
        """Create topics, users, ACLs, a quota, znodes, and a day of orders. Returns the number of orders."""
        topics = {**_TOPICS, self._orders.topic: NewTopic(3, 1)}
        async with KafkaClient(self._properties) as admin:
            (await create_topics(admin, topics)).complete("topic {}")
            for user in {user for user, *_ in _ACLS}:
                await set_password(admin, user, "SCRAM-SHA-512", secrets.token_hex(), ITERATIONS_MIN)
            acls = [AclBinding(on, Entry(f"User:{user}", "*", what, Permission.ALLOW)) for user, what, on in _ACLS]
            (await create_acls(admin, acls)).complete()
            (await alter_quotas(admin, {(("user", "analytics"),): {"consumer_byte_rate": 1 << 20}})).complete()
            await wait_for_leaders(admin, {name: topic.partitions for name, topic in topics.items()})
        config = {"currency": "EUR", "free_shipping_from": 50, "regions": ["Europe", "Americas", "Asia"]}
        await zk.create("/shop/config", json.dumps(config).encode(), parents=True)
        await zk.set("/shop/config", json.dumps({**config, "free_shipping_from": 40}).encode())
        orders = self._source.day_before(int(time.time()))
        self._orders.add(orders, "shipped")
        self._view_pages(_VIEWS_BEHIND)
        self._producer.flush()
        return len(orders)

    def _view_pages(self, count: int) -> None:
        for _ in range(count):
            visitor, product = f"visitor-{self._rng.randrange(500)}", self._rng.choice(list(PRODUCTS))
            view = {
                "page": f"/products/{product}",
                "visitor": visitor,
                "load_ms": int(self._rng.lognormvariate(4.5, 1)),
            }
            self._producer.produce("page-views", json.dumps(view), visitor, headers={"trace": secrets.token_hex(4)})

    async def sell(self) -> None:
        """Write page views in waves, orders, and e-mails."""
        for tick in itertools.count():
            wave = 1 + 0.45 * math.sin(tick / 38) + 0.2 * math.sin(tick / 11)
            self._view_pages(round(_VIEWS_PER_S * _TICK_S * wave))
            for _ in range(self._rng.randrange(5)):
                email = {"to": f"visitor-{self._rng.randrange(500)}@example.com", "template": "newsletter"}
                self._producer.produce("emails", json.dumps(email))
            if tick % 4 == 0:
                self._orders.add(self._source.during(int(time.time())), "new")
            if tick % 12 == 0:
                self._orders.advance()
            self._producer.poll(0)
            await asyncio.sleep(_TICK_S)

    def _settings(self, group: str) -> dict[str, str]:
        return {"bootstrap.servers": self._properties.bootstrap_servers, "group.id": group, "client.id": f"{group}-1"}

    async def consume(self, group: str, topic: str | None, per_s: int) -> None:
        """Read a topic, or the orders, at no more than this rate."""
        offsets = {"auto.offset.reset": "earliest", "enable.auto.commit": True, "auto.commit.interval.ms": 500}
        consumer = make_consumer(self._properties, {**self._settings(group), **offsets})
        consumer.subscribe([topic or self._orders.topic])
        while True:
            consumer.consume(int(per_s * _TICK_S), 0)
            await asyncio.sleep(_TICK_S)

    async def send_emails(self) -> None:
        """Work off a queue: a share group (KIP-932)."""
        consumer = confluent_kafka.ShareConsumer(self._settings("mailer"))
        consumer.subscribe(["emails"])
        while True:
            await asyncio.to_thread(consumer.poll, 1)
            await asyncio.sleep(_TICK_S)

    async def count_stock(self, zk: client.Client, worker: str) -> None:
        """Take turns with another worker at a lock."""
        lock = Lock(zk, "/shop/locks/stock", worker)
        while True:
            async with lock:
                for product in PRODUCTS:
                    count = {"count": self._rng.randrange(200), "counted_by": worker}
                    self._producer.produce("stock", json.dumps(count), product)
                await asyncio.sleep(2)


async def _run(brokers: str, zookeeper: str, client_file: str | None = None) -> None:
    shop = Shop(brokers, client_file)
    async with client.connect(zookeeper) as first, client.connect(zookeeper) as second:
        print(READY.format(await shop.prepare(first)))
        await asyncio.gather(
            shop.sell(),
            shop.consume("billing", None, 40_000),
            shop.consume("analytics", "page-views", _VIEWS_PER_S),
            shop.count_stock(first, "warehouse-1"),
            shop.count_stock(second, "warehouse-2"),
            *([shop.send_emails()] if HAS_SHARE_CONSUMER else []),
        )


if __name__ == "__main__":
    asyncio.run(_run(*sys.argv[1:]))
