"""Which topics ``verify`` compares, and what it has to say beside the comparison."""

from __future__ import annotations

import json
import logging
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.inventory import (
    PROGRESS_TOPIC,
    describe_absent,
    describe_unseen,
    find_hidden,
    is_glob,
    read_cluster,
    read_identities,
    read_topics,
)
from corral.kafka.copying.move_state import STATE_PARTITION, decode_state
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.late_copies import LateCopies, choice_of, describe_late
from corral.move.losses import find_losses
from corral.move.own_losses import Readers, find_unbegun_losses
from corral.move.state import (
    UNPROVEN,
    describe_losses,
    history,
    moves_with,
    outrun_copies,
    patterns_in,
    taken_topics,
    topics_given_at,
    topics_of_move,
)
from corral.move.verify.consuming import PlainConsumer

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.inventory import Topic
    from corral.kafka.copying.move_state import Entries
    from corral.move.state import Spans

log = logging.getLogger("corral.move")


class Scope(NamedTuple):
    topics: dict[str, Topic]
    warnings: list[str]
    errors: list[str]
    outrun: dict[TopicPartition, Spans]
    """Where a key that only the target has is a fault; see :func:`outrun_copies`."""
    state: Entries
    late_copies: dict[str, LateCopies]
    """What the user has chosen for each topic."""


def plain_readers(wait_s: float) -> Readers:
    """Readers of the progress topic that use an ordinary consumer."""
    return Readers(_read_state, partial(read_checkpoints, wait_s=wait_s))


async def read_scope(
    source: CopyClient, target: CopyClient, move: str, patterns: Sequence[str] | None, read: Readers
) -> Scope:
    """The topics that match; without patterns, those that the runs were given. Raises ClientError, CopyError."""
    topics = await read_topics(source, patterns or ["*"])
    state, errors = await try_state(target, read)
    warnings = await describe_unseen(source, patterns or patterns_in(state, move) or ["*"])
    if patterns is None:
        absent = {name for name in patterns_in(state, move) if not is_glob(name)} - topics.keys()
        # A hidden topic may have records. If a run has begun it, it counts among the losses.
        hidden = await find_hidden(source, absent - taken_topics(state))
        errors += [
            f"{name} is not compared: this user lacks the ACL Describe at {source.address}. To leave it out,"
            " name the others with --topic"
            for name in sorted(hidden)
        ]
        warnings += [f"not compared: {line}" for line in describe_absent(source.address, absent - hidden, topics)]
        given = {name: topics[name] for name in topics_of_move(state, move, list(topics))}
        if others := sorted(topics.keys() - given.keys()):
            warnings.append(f"not part of this move, and not compared: {', '.join(others)}")
        topics = given
    warnings += [
        f"no topic of {source.address} matches {pattern}"
        for pattern in patterns or ()
        if topics and is_glob(pattern) and not any(fnmatchcase(name, pattern) for name in topics)
    ]
    warnings = [*history(state, move, topics, patterns or ["*"], target.wall_ms()), *warnings]
    moves = {topic: name for name, given in moves_with(state, move, topics).items() for topic in given}
    warnings += [line for name in sorted({*moves.values()}) for line in describe_late(state, name, topics)]
    choices = {topic: choice_of(state, moves[topic], topic) for topic in topics}
    return Scope(topics, warnings, errors, outrun_copies(state, move), state, choices)


async def read_losses(
    source: CopyClient,
    target: CopyClient,
    scope: Scope,
    move: str,
    patterns: Sequence[str] | None,
    wait_s: float,
) -> list[str]:
    """Errors for records that neither cluster has any more. Raises ClientError, CopyError, KafkaException.

    No comparison finds those, so this asks the move. Its answer can only add errors to those of the comparison.
    """
    state = scope.state
    is_all_own = patterns is None and patterns_in(state, move)
    moves = {move: ["*"]} if is_all_own else moves_with(state, move, patterns or ["*"])
    newer: Entries = {}

    async def read_positions(name: str) -> dict[TopicPartition, int]:
        positions: dict[TopicPartition, int] = {}
        for key, value in await read_checkpoints(target, wait_s):
            owner, topic, index, _ = json.loads(key or b"")
            if owner == name and value:
                partition = TopicPartition(topic, index)
                positions[partition] = max(positions.get(partition, 0), json.loads(value)[0])
        # A run records a loss before a checkpoint passes over it, and may have done both since the state was read.
        nonlocal newer
        newer = await _read_state(target)
        return positions

    unbegun = scope.topics.keys() - taken_topics(state)
    read = plain_readers(wait_s)
    returning = await returning_topics(source, target, unbegun, read) if unbegun else ()
    own = await find_unbegun_losses(source, target, state, returning, read)
    for loss in own:
        if loss.kind == UNPROVEN:
            log.warning("%s", loss)
    errors = []
    for name, topics in moves.items():
        found = await find_losses(
            source, target, state, name, topics, partial(read_positions, name), partial(_read_state, source)
        )
        errors += describe_losses(newer or state, name, topics, [*found, *own] if name == move else found)
    return errors


async def check_distinct(source: CopyClient, target: CopyClient, topics: Collection[str]) -> None:
    """Raise CopyError if a topic would be compared with itself. Raises ClientError.

    Two clusters that were set up from one template have the same id, so the ids of the topics count, too.
    """
    ours, theirs = await read_identities(source, topics), await read_identities(target, topics)
    if any(identity.cluster_id and identity == theirs.get(name) for name, identity in ours.items()):
        raise CopyError(f"{source.address} and {target.address} are the same cluster")


async def returning_topics(source: CopyClient, target: CopyClient, topics: Collection[str], read: Readers) -> set[str]:
    """Those of the topics that a move copies from the target to the source. Raises ClientError."""
    # Without the state, the comparison is stricter.
    state, _ = await try_state(source, read)
    given = topics_given_at(state, topics, (await read_cluster(target)).cluster_id)
    return {topic for names in given.values() for topic in names}


async def try_state(cluster: CopyClient, read: Readers) -> tuple[Entries, list[str]]:
    """The state, or none and an error. A cluster that no move has written to has none, which is no error."""
    from confluent_kafka import KafkaException

    try:
        return await read.state(cluster), []
    except (CopyError, KafkaException) as error:
        return {}, [f"whether the source has deleted records before they were copied is not known: {error}"]


async def _read_state(cluster: CopyClient) -> Entries:
    # By its name, because the list of all topics leaves out those that the user may not describe.
    (topic,) = (await cluster.call(lambda client: client.metadata([PROGRESS_TOPIC]))).topics
    if topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return {}
    if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        raise CopyError(f"this user lacks the ACL Read on {PROGRESS_TOPIC} at {cluster.address}")
    return decode_state(await _read_records(cluster, [STATE_PARTITION], 0), cluster.address)


async def read_checkpoints(cluster: CopyClient, wait_s: float) -> Iterable[tuple[bytes | None, bytes | None]]:
    """The newest value of each checkpoint's key. Raises ClientError, CopyError, KafkaException."""
    return await _read_records(cluster, range(STATE_PARTITION), wait_s)


async def _read_records(
    cluster: CopyClient, indexes: Iterable[int], wait_s: float
) -> Iterable[tuple[bytes | None, bytes | None]]:
    """The newest value of each key in some partitions of the progress topic."""
    consumer = PlainConsumer(cluster, wait_s)
    newest: dict[bytes | None, bytes | None] = {}
    partitions = [TopicPartition(PROGRESS_TOPIC, index) for index in indexes]
    await consumer.list_offsets(partitions)

    def read() -> None:
        with consumer:
            for partition in partitions:
                messages = consumer.messages(partition, consumer.offsets(partition)[0], is_compacted=True)
                newest.update((message.key(), message.value()) for message in messages)

    # The library blocks.
    await cluster.machine.run_aside(read)
    return newest.items()
