"""The features of the cluster whose levels clients and tools look at (KIP-584).

Their levels are fixed. Kafka keeps them in the znode ``/feature``, but a broker of Apache Kafka 3.9 stops when it finds
one there that it does not know.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Feature(NamedTuple):
    """A feature with the levels that this broker supports, and the one that is in force."""

    name: str
    minimum: int
    maximum: int
    level: int


FEATURES: Final = (
    Feature("group.version", 0, 1, 1),
    Feature("share.version", 0, 2, 2),
    Feature("streams.version", 0, 1, 1),
    Feature("transaction.version", 0, 2, 2),
    # These describe KRaft's controllers, and change nothing here. `kafka-features.sh upgrade --release-version` names
    # them all, so they have the levels of Kafka 4.4.
    Feature("eligible.leader.replicas.version", 0, 1, 1),
    Feature("kraft.version", 0, 1, 1),
    Feature("metadata.version", 7, 33, 33),
)
