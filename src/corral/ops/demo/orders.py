"""The sample shop's orders: rows of a table, or without a database, events in a topic."""

from __future__ import annotations

import json
import math
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import pymysql

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

    from confluent_kafka import Producer

EVENTS_TOPIC: Final = "orders"
CHANGES_PREFIX: Final = "db"
CHANGES_TOPIC: Final = f"{CHANGES_PREFIX}.shop.orders"
PRODUCTS: Final = {"espresso": 1290, "grinder": 8900, "kettle": 4450, "mug": 990, "filters": 450}
"""Prices in cents."""
_REGIONS: Final = {"Europe": (13, 0.09), "Americas": (20, 0.07), "Asia": (5, 0.05)}
"""The busiest hour in UTC, and the average orders per second."""
_DAY_S: Final = 86_400
_CANCELLED_SHARE: Final = 0.2


class Order(NamedTuple):
    """One order, with the table's columns."""

    id: int
    ordered_at: str
    region: str
    product: str
    amount: str


class OrderSource:
    """Makes up orders. Each region has its own daily wave."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._last_id = 0

    def during(self, second: int) -> list[Order]:
        """The orders of a second since the epoch."""
        return [
            self._order(second, region)
            for region, (peak_hour, rate) in _REGIONS.items()
            if self._rng.random() < rate * (1 + 0.8 * math.cos(math.tau * (second / _DAY_S - peak_hour / 24)))
        ]

    def day_before(self, second: int) -> list[Order]:
        """A past for the chart."""
        return [order for past in range(second - _DAY_S, second) for order in self.during(past)]

    def _order(self, second: int, region: str) -> Order:
        self._last_id += 1
        product = self._rng.choice(list(PRODUCTS))
        cents = PRODUCTS[product] * self._rng.randint(1, 3)
        ordered_at = f"{datetime.fromtimestamp(second, UTC):%Y-%m-%d %H:%M:%S}"
        return Order(self._last_id, ordered_at, region, product, f"{cents // 100}.{cents % 100:02}")


class OrderEvents:
    """Orders as records that never change."""

    topic = EVENTS_TOPIC

    def __init__(self, producer: Producer) -> None:
        self._producer = producer

    def add(self, orders: Sequence[Order], status: str) -> None:
        """Store new orders."""
        for order in orders:
            self._producer.produce(self.topic, json.dumps({**order._asdict(), "status": status}), str(order.id))

    def advance(self) -> None:
        """Events have no later states."""


class OrderTable:
    """Orders in ``shop.orders``, which are paid, shipped or deleted later."""

    topic = CHANGES_TOPIC

    def __init__(self, client_file: str, rng: random.Random) -> None:
        self._rng = rng
        self._cursor = pymysql.connect(read_default_file=client_file, autocommit=True).cursor()
        self._cursor.execute(
            "CREATE TABLE orders (id INT PRIMARY KEY, ordered_at DATETIME NOT NULL, region VARCHAR(20) NOT NULL,"
            " product VARCHAR(20) NOT NULL, amount DECIMAL(10, 2) NOT NULL, status VARCHAR(10) NOT NULL, KEY (status))"
        )

    def add(self, orders: Sequence[Order], status: str) -> None:
        """Store new orders. A user may have inserted a row with the same id, which then stays."""
        rows = [(*order, status) for order in orders]
        self._cursor.executemany("INSERT IGNORE INTO orders VALUES (%s, %s, %s, %s, %s, %s)", rows)

    def advance(self) -> None:
        """Move the oldest open orders one step on."""
        self._cursor.execute("UPDATE orders SET status = 'shipped' WHERE status = 'paid' ORDER BY id LIMIT 1")
        is_cancelled = self._rng.random() < _CANCELLED_SHARE
        change = "DELETE FROM orders" if is_cancelled else "UPDATE orders SET status = 'paid'"
        self._cursor.execute(f"{change} WHERE status = 'new' ORDER BY id LIMIT 1")
