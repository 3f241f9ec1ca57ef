"""Plans for a running cluster: balance it, drain brokers, or reassign topics. Nothing here changes the cluster.

A plan begins where the reassignments in progress will end. So planning again continues an interrupted operation.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.admin.cluster import describe_cluster, describe_log_dirs, hidden_topics, replica_sizes
from corral.kafka.admin.replicas import Reassignment, list_reassignments
from corral.kafka.client.errors import ClientError
from corral.kafka.controller.redistribution import Goal, Plan, find_shortage, plan_replicas
from corral.system.turns import Turn

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from corral.kafka.admin.cluster import ClusterState, LogDirectory
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.protocol.partitions import TopicPartition


class PlanError(ClientError):
    """An operation is unsafe, or cannot end. The text says what to do."""


class Load(NamedTuple):
    """What a broker has."""

    bytes: int = 0
    replicas: int = 0
    leaders: int = 0


class Survey(NamedTuple):
    """A cluster as the planner needs it."""

    state: ClusterState
    moving: dict[TopicPartition, Reassignment]
    replicas: Plan
    """After the reassignments in progress."""
    sizes: dict[TopicPartition, int]
    directories: dict[int, list[LogDirectory]]

    @property
    def cordoned(self) -> set[int]:
        """The running brokers without a directory that takes new replicas."""
        found = self.directories.items()
        return {broker for broker, disks in found if all(disk.is_cordoned or disk.is_failed for disk in disks)}

    def original(self, partition: TopicPartition) -> tuple[int, ...]:
        """The replicas before the reassignment in progress."""
        return tuple(self.moving[partition].original) if partition in self.moving else self.replicas[partition]


class Proposal(NamedTuple):
    """A plan, with what it was made from."""

    survey: Survey
    changes: Plan
    """The reassignments to begin."""
    moves: dict[TopicPartition, Reassignment]
    """Those, and the ones in progress that belong to the operation."""
    warnings: Sequence[str] = ()
    keeps_copies: bool = True

    def bytes_to_copy(self, partition: TopicPartition) -> int:
        return self.survey.sizes.get(partition, 0) * len(self.moves[partition].adding)

    def loads(self) -> dict[int, tuple[Load, Load]]:
        """What each broker has before and after the moves."""
        survey = self.survey
        before = self._loads({partition: survey.original(partition) for partition in survey.replicas})
        after = self._loads(survey.replicas | self.changes)
        brokers = sorted({*survey.state.brokers, *before, *after})
        return {broker: (before.get(broker, Load()), after.get(broker, Load())) for broker in brokers}

    def _loads(self, plan: Plan) -> dict[int, Load]:
        sizes: dict[int, list[int]] = {}
        for partition, replicas in plan.items():
            for broker in replicas:
                sizes.setdefault(broker, []).append(self.survey.sizes.get(partition, 0))
        leaders = Counter(replicas[0] for replicas in plan.values() if replicas)
        return {broker: Load(sum(held), len(held), leaders[broker]) for broker, held in sizes.items()}


async def survey_cluster(client: KafkaClient, optional: Collection[int] = ()) -> Survey:
    """Raises ClientError, also if a running broker that is not ``optional`` does not tell its sizes."""
    # Metadata lists the old and the new replicas of a moving partition as one. So the moves are read before and after.
    moving = await list_reassignments(client)
    running = (await describe_cluster(client, with_topics=False)).brokers
    directories, errors = (await describe_log_dirs(client, running)).split()
    for broker in sorted(errors.keys() - optional):
        raise errors[broker].about(f"broker {broker} does not tell the sizes of its replicas")
    state = await describe_cluster(client)
    moving |= await list_reassignments(client)
    replicas = {partition.topic_partition: partition.replicas for partition in state.partitions}
    moving = {partition: move for partition, move in moving.items() if partition in replicas}
    replicas |= {partition: move.target for partition, move in moving.items()}
    sizes = {partition: max(found.values()) for partition, found in replica_sizes(directories).items()}
    return Survey(state, moving, replicas, sizes, directories)


async def plan_balance(client: KafkaClient) -> Proposal:
    """Spread racks, bytes, replicas and leaders over all brokers that are not cordoned. Raises ClientError."""
    survey = await survey_cluster(client)
    await _require_all_topics(client, survey, survey.directories)
    _require_running(survey, survey.replicas.values())
    proposal = await _propose(survey, survey.replicas, Goal(survey.state.racks, survey.cordoned), survey.moving)
    _require_leaders(proposal)
    warnings = [
        f"Broker {broker} is cordoned, and gets no replicas. To end that: corral cluster drain --id {broker} --cancel"
        for broker in sorted(survey.cordoned)
    ]
    return proposal._replace(warnings=warnings)


async def plan_drain(client: KafkaClient, brokers: Collection[int]) -> Proposal:
    """Move all replicas away from some brokers, which need not run, and no other replica. Raises ClientError."""
    survey = await survey_cluster(client, brokers)
    await _require_all_topics(client, survey, brokers)
    state = survey.state
    racks = {**dict.fromkeys(state.missing_brokers), **state.racks}
    staying = {broker: rack for broker, rack in racks.items() if broker not in brokers}
    goal = Goal(staying, {*survey.cordoned, *state.missing_brokers}, balances=False)
    if not staying.keys() - goal.cordoned:
        raise PlanError("no broker would be left that takes replicas: add one first")
    moving = [partition for partition, move in survey.moving.items() if not set(brokers).isdisjoint(move.replicas)]
    proposal = await _propose(survey, survey.replicas, goal, moving)
    _require_leaders(proposal)
    fewer_racks = 0
    for partition, new in proposal.changes.items():
        old = survey.replicas[partition]
        if len(new) < len(old):
            raise PlanError(
                f"{partition} has {len(old)} copies, and only {len(new)} brokers would be left for them. Add a broker,"
                f" or lower the copies first: corral topic reassign {partition.topic} --replication-factor {len(new)}"
            )
        fewer_racks += len(set(map(racks.get, new)) - {None}) < len(set(map(racks.get, old)) - {None})
    _require_running(survey, (move.target for move in proposal.moves.values()))
    warning = f"{fewer_racks} of the partitions will be in fewer racks than before."
    unknown = [f"Broker {broker} does not run, and has no replicas." for broker in brokers if broker not in racks]
    return proposal._replace(warnings=[*unknown, warning] if fewer_racks else unknown)


async def plan_topics(
    client: KafkaClient, topics: Collection[str], brokers: Collection[int] | None, copies: int | None
) -> Proposal:
    """Spread some topics, regardless of the others, over ``brokers``; None: all that run. Raises ClientError."""
    running = (await describe_cluster(client, with_topics=False)).racks
    for broker in sorted(set(brokers or ()) - running.keys()):
        raise PlanError(f"broker {broker} does not run; those that do: {', '.join(map(str, running))}")
    racks = {broker: rack for broker, rack in running.items() if brokers is None or broker in brokers}
    if (copies or 1) > len(racks):
        raise PlanError(f"{copies or 1} copies need {copies or 1} brokers; there are {len(racks)}")
    survey = await survey_cluster(client, running.keys() - racks.keys())
    chosen = {partition: replicas for partition, replicas in survey.replicas.items() if partition.topic in topics}
    proposal = await _propose(survey, chosen, Goal(racks, survey.cordoned, copies), chosen.keys() & survey.moving)
    for partition, new in (chosen | proposal.changes).items():
        if len(new) < min(copies or len(chosen[partition]), len(racks)):
            raise PlanError(f"{partition} needs a replica on broker {min(racks.keys() - new)}, which is cordoned")
    fewer = sum(len(new) < len(chosen[partition]) for partition, new in proposal.changes.items())
    warning = (
        f"{fewer} of them get fewer copies than before, because only {len(racks)} brokers may"
        " have them. If min.insync.replicas is as high as the copies, the next loss of a broker stops writes."
    )
    warnings = [warning] if fewer and copies is None else []
    if problem := _missing_leader(proposal):
        warnings.append(f"The move has to wait: {problem}")
    return proposal._replace(warnings=warnings, keeps_copies=copies is None and not fewer)


async def _propose(survey: Survey, chosen: Plan, goal: Goal, moving: Iterable[TopicPartition]) -> Proposal:
    changes = await Turn().run(plan_replicas(chosen, survey.sizes, goal))
    free = {
        broker: sum(disk.usable_bytes or 0 for disk in disks if not disk.is_cordoned)
        for broker, disks in survey.directories.items()
        if any(disk.usable_bytes is not None for disk in disks)
    }
    if shortage := find_shortage(chosen, changes, survey.sizes, free):
        raise PlanError(shortage)
    moves = {partition: survey.moving[partition] for partition in moving}
    moves |= {partition: Reassignment.between(survey.original(partition), new) for partition, new in changes.items()}
    return Proposal(survey, changes, dict(sorted(moves.items())))


async def _require_all_topics(client: KafkaClient, survey: Survey, brokers: Iterable[int]) -> None:
    """Metadata leaves out the topics that the user may not describe. A broker would seem to be empty."""
    disks = (disk for broker in brokers for disk in survey.directories.get(broker, ()))
    for name in await hidden_topics(client, survey.state, disks):
        raise PlanError(f"this user may not describe the topic {name}, so its replicas cannot be planned")


def _require_running(survey: Survey, targets: Iterable[Sequence[int]]) -> None:
    """A reassignment ends only when all replicas that stay are in sync."""
    if stopped := sorted({broker for replicas in targets for broker in replicas} - survey.state.brokers.keys()):
        raise PlanError(
            f"broker {stopped[0]} has replicas, but does not run. Start it, or if it is lost:"
            f" corral cluster drain --id {','.join(map(str, survey.state.missing_brokers))}"
        )


def _require_leaders(proposal: Proposal) -> None:
    if problem := _missing_leader(proposal):
        raise PlanError(problem)


def _missing_leader(proposal: Proposal) -> str | None:
    state = proposal.survey.state
    for partition in state.partitions:
        if partition.leader not in state.brokers and partition.topic_partition in proposal.moves:
            holders = " or ".join(map(str, partition.in_sync or partition.replicas))
            return (
                f"broker {holders} holds the last copy of {partition.topic_partition}, which has no leader. Start that"
                " broker. If its disk is lost, delete the topic, or accept an older copy:"
                f" corral topic elect {partition.topic} --unclean"
            )
    return None
