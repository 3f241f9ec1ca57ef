"""Asks a cluster which log a topic's name stands for now (KIP-516), because offsets mean nothing in another log."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.move.identity import Identity

if TYPE_CHECKING:
    from collections.abc import Collection

    from confluent_kafka.admin import AdminClient


def fetch_identities(admin: AdminClient, topics: Collection[str], timeout_s: float) -> dict[str, Identity]:
    """The identity of each of these topics that exists. Raises KafkaException."""
    from confluent_kafka import KafkaError, KafkaException, TopicCollection

    described = admin.describe_topics(TopicCollection(sorted(topics)), request_timeout=timeout_s)
    cluster_id = admin.describe_cluster(request_timeout=timeout_s).result().cluster_id
    identities = {}
    for topic, future in described.items():
        try:
            topic_id = future.result().topic_id
        except KafkaException as error:
            if error.args[0].code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise
            continue
        halves = (topic_id.get_most_significant_bits(), topic_id.get_least_significant_bits())
        digits = "".join(f"{half % 2**64:016x}" for half in halves)
        identities[topic] = Identity(cluster_id or None, digits if any(halves) else None)
    return identities
