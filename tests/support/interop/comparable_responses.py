"""Kafka responses without what differs between any two brokers."""

from __future__ import annotations

from typing import Any, Final

from corral.kafka.protocol.schema import Struct

VARIABLE: Final = frozenset({"topic_id", "transaction_start_time_ms", "cluster_id", "port"})
"""Fields that differ between any two clusters."""


def comparable(value: object) -> Any:
    if isinstance(value, Struct):
        return {name: comparable(getattr(value, name)) for name in value._fields if name not in VARIABLE}
    if isinstance(value, list):
        return sorted(map(comparable, value), key=repr)
    return value
