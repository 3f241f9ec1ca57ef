"""Carry a plan out: begin its reassignments, measure them, and let the preferred replicas lead."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.cluster import describe_cluster, describe_log_dirs, describe_topics, replica_sizes
from corral.kafka.admin.rebalancing import PlanError
from corral.kafka.admin.replicas import alter_reassignments, elect_leaders, list_reassignments, new_leaders
from corral.kafka.admin.throttle import Throttle
from corral.kafka.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Mapping

    from corral.kafka.admin.rebalancing import Proposal
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.protocol.partitions import TopicPartition

_PROPAGATION_S: Final = 30.0
"""How much later than the controller a broker may learn of a change."""


class Copied(NamedTuple):
    """How many bytes the new replicas have, and how many they need."""

    done: int
    total: int
    silent: tuple[int, ...] = ()
    """The brokers that the moves need, and that do not respond."""


class Sizes:
    """What the brokers say of the sizes of moved replicas."""

    def __init__(self, moves: Mapping[TopicPartition, Reassignment]) -> None:
        self._moves = moves
        self._sizes: dict[TopicPartition, dict[int, int]] = {partition: {} for partition in moves}
        self._needed: dict[TopicPartition, int] = {}

    async def read(self, client: KafkaClient, moving: Collection[TopicPartition]) -> Copied:
        """Ask the brokers that ``moving`` partitions concern. All others have been copied."""
        brokers = {broker for partition in moving for broker in self._moves[partition].replicas}
        # A broker that is away for a moment still has what it had.
        directories, errors = (await describe_log_dirs(client, brokers, moving)).split()
        for partition, sizes in replica_sizes(directories).items():
            self._sizes.setdefault(partition, {}).update(sizes)
        done = total = 0
        for partition, move in self._moves.items():
            sizes = self._sizes[partition]
            if partition in moving:
                self._needed[partition] = max((sizes.get(broker, 0) for broker in move.original), default=0)
            needed = self._needed.get(partition, 0)
            total += needed * len(move.adding)
            done += sum(min(sizes.get(broker, 0), needed) if partition in moving else needed for broker in move.adding)
        silent = {broker for partition in moving for broker in self._moves[partition].target if broker in errors}
        return Copied(done, total, tuple(sorted(silent)))


async def begin_moves(
    client: KafkaClient, proposal: Proposal, throttle: Throttle, rate: int | None, *, is_attended: bool = True
) -> None:
    """Hand a plan to the controller. ``is_attended``: the caller will release the throttle. Raises ClientError."""
    if rate is not None:
        await throttle.apply(client, rate, proposal.moves)
        if throttle.needs_release and not is_attended:
            await throttle.release(client)
            raise PlanError("these brokers do not remove a throttle by themselves, so it needs a command that waits")
    results = await alter_reassignments(client, proposal.changes, keeps_copies=proposal.keeps_copies)
    _require(results, "reassign")
    if rate is not None and proposal.changes:
        # The controller, or another command, may have seen a throttle without moves and removed it.
        await throttle.apply(client, rate, proposal.moves)


async def replicas_of(
    client: KafkaClient, partitions: Collection[TopicPartition]
) -> dict[TopicPartition, tuple[int, ...]]:
    """The replicas of those partitions that still exist. Raises ClientError."""
    topics, errors = (await describe_topics(client, sorted({partition.topic for partition in partitions}))).split()
    for name, error in errors.items():
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise error.about(f"topic {name}")
    found = {row.topic_partition: row.replicas for topic in topics.values() for row in topic.partitions}
    return {partition: found[partition] for partition in partitions if partition in found}


async def confirm_moves(client: KafkaClient, moves: Mapping[TopicPartition, Reassignment]) -> None:
    """Raise ClientError unless ended moves have reached their targets. Another tool may have cancelled them."""
    backoff = client.backoff(_PROPAGATION_S)
    while missed := [key for key, found in (await replicas_of(client, moves)).items() if found != moves[key].target]:
        if backoff.expired:
            raise PlanError(f"{len(missed)} of the moves were cancelled or changed, such as that of {missed[0]}")
        await asyncio.sleep(backoff.next())


async def elect_preferred(client: KafkaClient, partitions: Container[TopicPartition] | None = None) -> int:
    """Let the preferred replicas lead that are in sync. Returns how many were elected. Raises ClientError."""
    before = {
        state.topic_partition: state.leader
        for state in (await describe_cluster(client)).partitions
        if partitions is None or state.topic_partition in partitions
        if state.replicas and state.replicas[0] != state.leader and state.replicas[0] in state.in_sync
    }
    results = await elect_leaders(client, before)
    _require(results, "elect the leader of", ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)
    elected = {partition: before[partition] for partition, is_elected in results.split()[0].items() if is_elected}
    await new_leaders(client, elected)
    return len(elected)


async def moves_from(client: KafkaClient, brokers: Collection[int]) -> dict[TopicPartition, Reassignment]:
    """The reassignments in progress that take a replica from one of some brokers."""
    moves = await list_reassignments(client)
    return {partition: move for partition, move in moves.items() if not set(brokers).isdisjoint(move.removing)}


async def cancel_moves(client: KafkaClient, partitions: Iterable[TopicPartition]) -> None:
    """Go back to the replicas from before the reassignments, and remove their throttle. Raises ClientError."""
    results = await alter_reassignments(client, dict.fromkeys(partitions))
    _require(results, "cancel the reassignment of", ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
    await Throttle().release(client)


async def end_automatic_plan(client: KafkaClient) -> None:
    """Let the controller begin no further move of its own plan, even if none runs now. Raises ClientError."""
    # The protocol has no request for that. The signal is to cancel a partition that does not move.
    moving = await list_reassignments(client)
    idle = [
        row.topic_partition for row in (await describe_cluster(client)).partitions if row.topic_partition not in moving
    ]
    results = await alter_reassignments(client, dict.fromkeys(idle[:1]))
    _require(results, "cancel the reassignment of", ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)


def _require(
    results: Results[TopicPartition, None] | Results[TopicPartition, bool], verb: str, *harmless: ErrorCode
) -> None:
    values, errors = results.split()
    # A topic may be deleted at any time.
    failed = [key for key in errors if errors[key].code not in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, *harmless)]
    if failed:
        raise errors[failed[0]].about(f"{verb} {failed[0]}", f"; {len(failed)} failed, and {len(values)} took effect")
