"""The settings that Kafka's controllers apply. In Corral a broker does their work, with the values of its own file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.server.config.known_keys import known_keys

if TYPE_CHECKING:
    from collections.abc import Mapping

UNCLEAN_ELECTIONS: Final = "unclean.leader.election.enable"
CONTROLLER_KEYS: Final = (
    "auto.leader.rebalance.enable",
    "broker.session.timeout.ms",
    "default.replication.factor",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "delete.topic.enable",
    "leader.imbalance.check.interval.seconds",
    "min.insync.replicas",
    "num.partitions",
    UNCLEAN_ELECTIONS,
)


def value_of(key: str, texts: Mapping[str, str]) -> str:
    """The value of one of these keys, or its default."""
    return (texts.get(key) or known_keys()[key].default or "").strip().lower()
