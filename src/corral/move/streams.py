"""The internal topics of Kafka Streams applications. Their names begin with that of the application's group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.admin.groups import GroupType
from corral.kafka.client.errors import ClientError
from corral.move.group_offsets import find_groups, read_groups
from corral.move.inventory import read_cluster

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.client.properties import ClientProperties
    from corral.move.group_offsets import Group
    from corral.move.state import Loss

REPARTITION: Final = ("-repartition", "-subscription-registration-topic", "-subscription-response-topic")
"""How the names of topics end from which an application deletes the records that it has processed."""
_INTERNAL: Final = ("-changelog", *REPARTITION)


def _possible_owners(topic: str) -> list[str]:
    return [topic[:index] for index, sign in enumerate(topic) if sign == "-" and index]


def read_internal_topics(endpoint: ClientProperties, group: Group) -> set[str]:
    """The topics with the state of a group, if it is a streams application. Raises ClientError."""
    # With the classic protocol, an application commits its stream time as metadata.
    if group.kind != GroupType.STREAMS and not group.metadata:
        return set()
    # The id of another application may begin with this one.
    rivals = {
        topic: {owner for owner in _possible_owners(topic) if len(owner) > len(group.name)}
        for topic in read_cluster(endpoint).topics
        if topic.startswith(f"{group.name}-") and topic.endswith(_INTERNAL)
    }
    existing = find_groups(endpoint, {owner for owners in rivals.values() for owner in owners})
    return {topic for topic, owners in rivals.items() if not owners & existing}


def without_purged(source: ClientProperties, losses: Iterable[Loss]) -> list[Loss]:
    """Leaves out records that an application has processed and then deleted itself. Raises ClientError, MoveError."""
    return [loss for loss in losses if not (loss.partition.topic.endswith(REPARTITION) and _is_processed(source, loss))]


def _is_processed(source: ClientProperties, loss: Loss) -> bool:
    topic = loss.partition.topic
    try:
        groups = read_groups(source, [topic], _possible_owners(topic))
    except ClientError as error:
        if error.is_retriable:
            raise
        return False
    return any(group.offsets.get(loss.partition, 0) >= loss.offsets.stop for group in groups.values())
