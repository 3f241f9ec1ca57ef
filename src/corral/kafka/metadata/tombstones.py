"""The evidence, for a broker that was away, that a topic was deleted.

``/brokers/tombstones/BROKER/TOPIC_ID`` has the topic's name. The broker removes the znode when its logs are deleted.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.client import NodeExistsError
from corral.kafka.metadata.znodes import uuid_text

if TYPE_CHECKING:
    from corral.client import Client

TOMBSTONES: Final = "/brokers/tombstones"


def tombstones_path(broker_id: int) -> str:
    """The parent of a broker's tombstones."""
    return f"{TOMBSTONES}/{broker_id}"


async def write_tombstone(zookeeper: Client, broker_id: int, topic: str, topic_id: bytes) -> None:
    """Raises KeeperError."""
    await zookeeper.ensure(tombstones_path(broker_id))
    with suppress(NodeExistsError):
        await zookeeper.create(f"{tombstones_path(broker_id)}/{uuid_text(topic_id)}", topic.encode())
