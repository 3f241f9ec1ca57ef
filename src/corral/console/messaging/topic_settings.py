"""The settings of topics: values, where they come from, what they mean, and how to change them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError
from corral.kafka.admin.configs import ConfigResource, ConfigSource, ConfigType, alter_configs, describe_topic_configs

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.configs import ConfigEntry

_SOURCES: Final[dict[int, str]] = {
    ConfigSource.TOPIC: "this topic",
    ConfigSource.DYNAMIC_BROKER: "the broker, changed while it ran",
    ConfigSource.DYNAMIC_DEFAULT_BROKER: "all brokers, changed while they ran",
    ConfigSource.STATIC_BROKER: "the broker's file",
    ConfigSource.DEFAULT: "default",
}
_TYPES: Final = ("", "boolean", "text", "int", "short", "long", "double", "list", "class", "password")

_MEANINGS: Final = {
    "cleanup.policy": "delete: old records are removed by age and size. compact: the newest record of each key stays.",
    "compression.gzip.level": "How hard the broker tries when it compresses with gzip.",
    "compression.lz4.level": "How hard the broker tries when it compresses with lz4.",
    "compression.type": "How records are stored; producer: as the producer has sent them.",
    "compression.zstd.level": "How hard the broker tries when it compresses with zstd.",
    "delete.retention.ms": "How long consumers can still see that a key was deleted from a compacted topic.",
    "file.delete.delay.ms": "How long files stay on the disk after their records were deleted.",
    "flush.messages": "After this number of records the disk is told to write them. Mostly needless with replicas.",
    "flush.ms": "After this time the disk is told to write new records. Mostly needless with replicas.",
    "follower.replication.throttled.replicas": "Followers that copy no faster than the limit for moves.",
    "index.interval.bytes": "How many bytes of records lie between two entries of the index.",
    "leader.replication.throttled.replicas": "Leaders that send no faster than the limit for moves.",
    "local.retention.bytes": "With remote storage: bytes of a partition that also stay on the brokers' disks.",
    "local.retention.ms": "With remote storage: how long records also stay on the brokers' disks.",
    "max.compaction.lag.ms": "Records are compacted after this time at the latest.",
    "max.message.bytes": "The largest batch of records that producers may send.",
    "message.downconversion.enable": "Whether records are converted for very old consumers.",
    "message.format.version": "Has no effect any more.",
    "message.timestamp.after.max.ms": "How far the time of a record may lie in the future.",
    "message.timestamp.before.max.ms": "How far the time of a record may lie in the past.",
    "message.timestamp.difference.max.ms": "How far the time of a record may differ from the broker's. Older setting.",
    "message.timestamp.type": "CreateTime: the producer's time. LogAppendTime: the time at which the broker got it.",
    "min.cleanable.dirty.ratio": "Compaction begins when this part of a partition has not been compacted yet.",
    "min.compaction.lag.ms": "Records are not compacted before this time, so that consumers can see every change.",
    "min.insync.replicas": "Replicas that must have a record before acks=all succeeds. With fewer, writes fail.",
    "preallocate": "Whether new files get their full size at once.",
    "remote.storage.enable": "Whether old segments are moved to remote storage.",
    "retention.bytes": "The oldest records of a partition are deleted when it is larger than this. -1: no limit.",
    "retention.ms": "Records are deleted after this time. -1: never.",
    "segment.bytes": "The size of a file of records. Only whole files are deleted.",
    "segment.index.bytes": "The largest size of an index.",
    "segment.jitter.ms": "Files are closed up to this much earlier, so that not all are closed at once.",
    "segment.ms": "A new file begins after this time, even if the last one is not full.",
    "unclean.leader.election.enable": "Whether a replica that misses records may lead if no other runs. Loses records.",
}


async def list_settings(brokers: Brokers, topic: str) -> list[dict[str, Any]]:
    """All settings of a topic."""
    entries = (await describe_topic_configs(brokers, [topic], with_details=True)).complete("the settings of {}")[topic]
    return [_show(name, entry) for name, entry in entries.items()]


def _show(name: str, entry: ConfigEntry) -> dict[str, Any]:
    return {
        "name": name,
        "value": entry.value,
        "source": _SOURCES.get(entry.source, "unknown"),
        "is_own": entry.is_own,
        "default": entry.inherited,
        "type": _TYPES[entry.value_type] if 0 <= entry.value_type < len(_TYPES) else "",
        "meaning": _MEANINGS.get(name) or entry.documentation,
        "is_read_only": entry.is_read_only,
    }


async def change_settings(brokers: Brokers, topic: str, changes: Mapping[str, str | None], *, only_check: bool) -> None:
    """Give a topic settings; None goes back to the default. Raises ConsoleError."""
    if not changes:
        raise ConsoleError("there is nothing to change")
    results = await alter_configs(brokers, {ConfigResource(ConfigType.TOPIC, topic): changes}, validate_only=only_check)
    results.complete(f"the settings of {topic}")
    if only_check:
        return

    async def is_known() -> bool:
        own = {each["name"]: each["value"] for each in await list_settings(brokers, topic) if each["is_own"]}
        # The value of a secret is not told.
        return all(
            name not in own if value is None else own.get(name, "") in (value, None) for name, value in changes.items()
        )

    await brokers.wait_until_known(is_known)
