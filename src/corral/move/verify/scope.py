"""Which topics ``verify`` compares, and what it has to say about the others."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.protocol.partitions import TopicPartition
from corral.move.errors import MoveError
from corral.move.inventory import PROGRESS_TOPIC, describe_absent, describe_unseen, read_cluster, read_topics
from corral.move.state import (
    PATTERN,
    PRODUCER,
    STATE_PARTITION,
    decode_state,
    describe_losses,
    history,
    outrun_copies,
    patterns_in,
    topics_of_move,
)
from corral.move.verify.consuming import PlainConsumer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.client.properties import ClientProperties
    from corral.move.inventory import Topic
    from corral.move.state import Entries, Spans


class Scope(NamedTuple):
    topics: dict[str, Topic]
    warnings: list[str]
    losses: list[str]
    """Errors for records that neither cluster has any more, so that no comparison finds them."""
    outrun: dict[TopicPartition, Spans]
    """Where a key that only the target has is a fault; see :func:`outrun_copies`."""


def read_scope(source: ClientProperties, target: ClientProperties, move: str, patterns: Sequence[str] | None) -> Scope:
    """The topics that match; without patterns, those that the runs were given. Raises ClientError, MoveError."""
    from confluent_kafka import KafkaException

    topics = read_topics(source, patterns or ["*"])
    warnings = []
    try:
        state = _read_state(target)
    except (MoveError, KafkaException) as error:
        # The comparison does not depend on the state. Without it, more is compared.
        state = {}
        warnings.append(f"the topics and the losses of earlier runs are not known: {error}")
    warnings += describe_unseen(source, patterns or patterns_in(state, move) or ["*"])
    if patterns is None:
        warnings += [f"not compared: {line}" for line in describe_absent(source, patterns_in(state, move), topics)]
        given = {name: topics[name] for name in topics_of_move(state, move, list(topics))}
        if others := sorted(topics.keys() - given.keys()):
            warnings.append(f"not part of this move, and not compared: {', '.join(others)}")
        topics = given
    # A comparison needs no name, so it is easily left out. That must not hide a loss.
    moves = [move] if patterns_in(state, move) else sorted({key[1] for key in state if key[0] == PATTERN})
    losses = [error for each in moves for error in describe_losses(state, each, patterns or ["*"])]
    return Scope(topics, [*history(state, move, topics), *warnings], losses, outrun_copies(state, move))


def is_bidirectional(source: ClientProperties, target: ClientProperties) -> bool:
    """Whether a move has copied from the target to the source. Raises ClientError."""
    from confluent_kafka import KafkaException

    try:
        state = _read_state(source)
    except (MoveError, KafkaException):
        # Without the state, the comparison is stricter.
        return False
    target_id = read_cluster(target).cluster_id
    return any(key[0] == PRODUCER and value["from"] == target_id for key, value in state.items())


def _read_state(cluster: ClientProperties) -> Entries:
    if PROGRESS_TOPIC not in read_cluster(cluster).topics:
        return {}
    partition = TopicPartition(PROGRESS_TOPIC, STATE_PARTITION)
    with PlainConsumer(cluster, wait_s=0) as consumer:
        offsets, _ = consumer.offsets(partition)
        records = [(each.key(), each.value()) for each in consumer.messages(partition, offsets, is_compacted=True)]
    return decode_state(records, cluster.bootstrap_servers)
