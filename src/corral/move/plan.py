"""What a move does, and what prevents it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.topics import NewTopic
from corral.kafka.copying.client import CLIENT_ID
from corral.kafka.copying.inventory import (
    add_partitions,
    create_topics,
    describe_absent,
    read_cluster,
    read_ends,
    read_identities,
    read_topics,
)
from corral.kafka.copying.real_settings import with_real_rules
from corral.kafka.copying.topic_settings import COPIED_BY, TargetDefaults, batch_limit, losses, time_rules
from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from corral.kafka.admin.identity import Identity
    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.inventory import Topic

_DAY_MS: Final = 86_400_000


@dataclass(slots=True)
class Plan:
    """Topics of the source, and what is to be said about them."""

    topics: dict[str, Topic]
    ends: Mapping[TopicPartition, tuple[int, int]]
    existing: dict[str, Topic]
    """Those of the topics that the target has, as it has them."""
    new: dict[str, NewTopic] = field(default_factory=dict)
    """Topics that the target does not have."""
    max_bytes: dict[str, int] = field(default_factory=dict)
    """The largest batch that each topic accepts at the target."""
    copies: list[str] = field(default_factory=list)
    """Topics of the target whose records keep their offsets."""
    more_partitions: list[str] = field(default_factory=list)
    """Topics that need more partitions at the target."""
    obstacles: dict[str, str] = field(default_factory=dict)
    """Why a topic cannot be copied."""
    warnings: list[str] = field(default_factory=list)
    identities: Mapping[str, Identity] = field(default_factory=dict)
    """The topics that ``ends`` belongs to."""

    def blocking(self, obstacles: Mapping[str, str]) -> Plan:
        """This plan with further obstacles. The target is not prepared for their topics."""
        return replace(
            self,
            obstacles={**self.obstacles, **obstacles},
            new={name: topic for name, topic in self.new.items() if name not in obstacles},
            more_partitions=[name for name in self.more_partitions if name not in obstacles],
        )

    def records(self, topic: str) -> int:
        """At most how many records a topic has: transaction markers and compaction leave offsets without one."""
        return sum(
            len(range(*self.ends[TopicPartition(topic, index)])) for index in range(self.topics[topic].partitions)
        )


async def make_plan(
    source: CopyClient,
    target: CopyClient,
    patterns: Collection[str],
    *,
    begun: Collection[str] = (),
    created: Collection[str] = (),
) -> Plan:
    """Compare both clusters. Raises ClientError, CopyError.

    ``begun`` has the topics that an earlier run may have copied to, and ``created`` those that it created.
    """
    topics = await with_real_rules(source, await read_topics(source, patterns))
    # Before the offsets, so that those of a deleted topic are never bound to its successor.
    identities = await read_identities(source, topics)
    ends = await read_ends(source, [topic for name, topic in topics.items() if name in identities], or_deleted=True)
    topics = {name: topic for name, topic in topics.items() if TopicPartition(name, 0) in ends}
    plan = Plan(topics, ends, await read_topics(target, topics), identities=identities)
    plan.warnings += describe_absent(source.address, patterns, topics)
    unbegun = [topic for name, topic in plan.existing.items() if name not in begun]
    written = await read_ends(target, unbegun, or_deleted=True) if unbegun else {}
    for name in sorted({topic for (topic, _), (first, end) in written.items() if end > first}):
        plan.warnings.append(f"{name} has records at the target already; the copies come after them")
    await _plan_new(plan, target, [topic for name, topic in topics.items() if name not in plan.existing])
    for name, there in plan.existing.items():
        _plan_existing(plan, topics[name], there, is_created=name in created)
    for name, topic in topics.items():
        settings = plan.existing.get(name, topic).all_settings
        retention_ms = int(settings.get("retention.ms", "-1"))
        if "delete" in settings.get("cleanup.policy", "delete") and 0 <= retention_ms < _DAY_MS:
            plan.warnings.append(
                f"{name} keeps records for {retention_ms / 1000:.0f} s: some may be deleted before they are read"
            )
    return plan


async def _plan_new(plan: Plan, target: CopyClient, topics: list[Topic]) -> None:
    if not topics:
        return
    brokers = len((await read_cluster(target)).brokers)
    defaults = await TargetDefaults.read(target, topics[0].name, min(topics[0].replicas, brokers))
    for topic in topics:
        replicas = min(topic.replicas, brokers)
        settings, warnings = await defaults.settings_for(topic.name, topic.settings, topic.inherited, replicas)
        plan.new[topic.name] = NewTopic(topic.partitions, replicas, settings)
        plan.max_bytes[topic.name] = batch_limit(defaults.values | settings)
        plan.warnings += warnings


def _plan_existing(plan: Plan, topic: Topic, there: Topic, *, is_created: bool) -> None:
    name = topic.name
    plan.max_bytes[name] = batch_limit(there.all_settings)
    if there.all_settings.get(COPIED_BY) == CLIENT_ID:
        plan.copies.append(name)
    elif not is_created:
        plan.warnings += [
            f"{name} replaces or refuses the timestamps of copies at the target ({key}={value}): "
            "change this setting for the time of the move"
            for key, value in time_rules(there.all_settings).items()
        ]
    if there.partitions < topic.partitions:
        plan.more_partitions.append(name)
        plan.warnings.append(
            f"{name} gets {topic.partitions} partitions at the target, as at the source; "
            f"it has {there.partitions} there"
        )
    elif there.partitions > topic.partitions:
        plan.obstacles[name] = describe_more_partitions(topic, there)
    plan.warnings += losses(name, topic.all_settings, there.all_settings)


def describe_more_partitions(topic: Topic, there: Topic) -> str:
    """Why a topic is not copied to one with more partitions."""
    return (
        f"{topic.name} has {there.partitions} partitions at the target and {topic.partitions} at the source: "
        "records with the same key would lie in different ones"
    )


async def prepare_target(target: CopyClient, plan: Plan, *, keeps_offsets: bool = False) -> None:
    """Create the topics that are missing, with their settings, and add partitions.

    With ``keeps_offsets``, only this program can write to new topics. Raises ClientError.
    """
    mark = {COPIED_BY: CLIENT_ID} if keeps_offsets else {}
    await create_topics(target, {name: new._replace(configs={**new.configs, **mark}) for name, new in plan.new.items()})
    await add_partitions(target, {name: plan.topics[name].partitions for name in plan.more_partitions})
