"""The settings of a topic: every key that Kafka 3.9 knows, with its default and the values that it accepts."""

from __future__ import annotations

import enum
import math
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any, Final

from corral.system.settings.errors import ConfigError

INT_MAX: Final = 2**31 - 1
LONG_MAX: Final = 2**63 - 1

_DAY_MS: Final = 86_400_000

COPIED_BY: Final = "corral.copied.by"
"""The only key that Kafka does not have."""
TAKES_DEAD_LETTERS: Final = "errors.deadletterqueue.group.enable"
LISTED_IF_SET: Final = (COPIED_BY, TAKES_DEAD_LETTERS, "remote.copy.lag.bytes", "remote.copy.lag.ms")
"""Kafka 3.9 refuses these keys, so tools that copy all configs of a topic must not see their defaults."""


class ConfigType(enum.IntEnum):
    """The types of settings, numbered as in DescribeConfigs responses."""

    BOOLEAN = 1
    STRING = 2
    INT = 3
    LONG = 5
    DOUBLE = 6
    LIST = 7


@dataclass(frozen=True, slots=True)
class TopicKey:
    """One key: its type, the text of its default, and the function that reads a text.

    ``parse`` raises ValueError with the reason if it does not accept the text.
    """

    name: str
    type: ConfigType
    default: str
    parse: Callable[[str], Any]


@dataclass(frozen=True, slots=True)
class LogConfig:
    """The settings of one topic. A field ``retention_ms`` stands for the key ``retention.ms``."""

    cleanup_policy: frozenset[str] = frozenset({"delete"})
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_type: str = "producer"
    compression_zstd_level: int = 3
    corral_copied_by: str = ""
    """The only client that may write to the topic, because it is a copy. Its batches keep their offsets."""
    delete_retention_ms: int = _DAY_MS
    errors_deadletterqueue_group_enable: bool = False
    file_delete_delay_ms: int = 60_000
    flush_messages: int = LONG_MAX
    flush_ms: int = LONG_MAX
    follower_replication_throttled_replicas: tuple[str, ...] = ()
    index_interval_bytes: int = 4096
    leader_replication_throttled_replicas: tuple[str, ...] = ()
    local_retention_bytes: int = -2
    local_retention_ms: int = -2
    max_compaction_lag_ms: int = LONG_MAX
    max_message_bytes: int = 1_048_588
    message_downconversion_enable: bool = True
    message_format_version: str = "3.0-IV1"
    message_timestamp_after_max_ms: int = LONG_MAX
    message_timestamp_before_max_ms: int = LONG_MAX
    message_timestamp_difference_max_ms: int = LONG_MAX
    message_timestamp_type: str = "CreateTime"
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    min_insync_replicas: int = 1
    preallocate: bool = False
    remote_copy_lag_bytes: int = -1
    remote_copy_lag_ms: int = 0
    remote_log_copy_disable: bool = False
    remote_log_delete_on_disable: bool = False
    remote_storage_enable: bool = False
    retention_bytes: int = -1
    retention_ms: int = 7 * _DAY_MS
    segment_bytes: int = 1 << 30
    segment_index_bytes: int = 10 << 20
    segment_jitter_ms: int = 0
    segment_ms: int = 7 * _DAY_MS
    unclean_leader_election_enable: bool = False

    @classmethod
    def from_texts(cls, texts: Mapping[str, str], defaults: LogConfig | None = None) -> LogConfig:
        """Read settings as topics store them, on top of ``defaults``.

        Raises ConfigError, which names the key, for an unknown key and for a value that Kafka does not accept.
        """
        values = {}
        for name, text in texts.items():
            key = TOPIC_KEYS.get(name)
            if key is None:
                raise ConfigError(f"Unknown topic config name: {name}", name)
            try:
                values[name.replace(".", "_")] = key.parse(text.strip())
            except ValueError as error:
                raise ConfigError(f"Invalid value {text} for configuration {name}: {error}", name) from None
        config = replace(defaults or cls(), **values)
        if config.min_compaction_lag_ms > config.max_compaction_lag_ms:
            raise ConfigError(
                f"min.compaction.lag.ms ({config.min_compaction_lag_ms}) is larger than "
                f"max.compaction.lag.ms ({config.max_compaction_lag_ms})",
                "min.compaction.lag.ms",
                "max.compaction.lag.ms",
            )
        return config

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.cleanup_policy

    @property
    def retention_ms_of_files(self) -> int:
        """How long segments stay on the broker that are in the store of old segments, too; -1 for ever."""
        return self.retention_ms if self.local_retention_ms == -2 else self.local_retention_ms

    @property
    def retention_bytes_of_files(self) -> int:
        """How much the broker keeps while older segments are in the store; -1 without a limit."""
        return self.retention_bytes if self.local_retention_bytes == -2 else self.local_retention_bytes

    @property
    def uses_log_append_time(self) -> bool:
        return self.message_timestamp_type == "LogAppendTime"

    @property
    def oldest_timestamp_ms(self) -> int:
        """How far the timestamp of a record may lie before the broker's time."""
        # The key "difference" is the older one and counts where the newer one is not set.
        before, difference = self.message_timestamp_before_max_ms, self.message_timestamp_difference_max_ms
        return difference if before == LONG_MAX else before

    @property
    def newest_timestamp_ms(self) -> int:
        """How far the timestamp of a record may lie after the broker's time."""
        after, difference = self.message_timestamp_after_max_ms, self.message_timestamp_difference_max_ms
        return difference if after == LONG_MAX else after


def _whole(kind: ConfigType, minimum: int | None = None, maximum: int | None = None) -> Callable[[str], int]:
    largest = INT_MAX if kind is ConfigType.INT else LONG_MAX

    def parse(text: str) -> int:
        if not re.fullmatch(r"[+-]?[0-9]+", text, re.ASCII) or not -largest - 1 <= int(text) <= largest:
            raise ValueError(f"Not a number of type {kind.name}")
        value = int(text)
        if minimum is not None and value < minimum:
            raise ValueError(f"Value must be at least {minimum}")
        if maximum is not None and value > maximum:
            raise ValueError(f"Value must be no more than {maximum}")
        return value

    return parse


def _switch(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise ValueError("Expected value to be either true or false")
    return text.lower() == "true"


def _ratio(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        raise ValueError("Not a number of type DOUBLE") from None
    if math.isnan(value) or not 0 <= value <= 1:
        raise ValueError("Value must be between 0 and 1")
    return value


def _one_of(*words: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if text not in words:
            raise ValueError(f"String must be one of: {', '.join(words)}")
        return text

    return parse


def _items(text: str) -> Iterable[str]:
    return (item.strip() for item in text.split(",")) if text else ()


def _policy(text: str) -> frozenset[str]:
    words = frozenset(_items(text))
    if words - {"compact", "delete"}:
        raise ValueError("String must be one of: compact, delete")
    return words


def _throttled_replicas(text: str) -> tuple[str, ...]:
    items = tuple(_items(text))
    if items not in ((), ("*",)) and not all(re.fullmatch(r"[0-9]+:[0-9]+", item, re.ASCII) for item in items):
        raise ValueError(
            "Must be the literal '*' or a list of replicas in the form: [partitionId]:[brokerId],"
            "[partitionId]:[brokerId],..."
        )
    return items


def _version(text: str) -> str:
    if not re.fullmatch(r"[0-9]+\.[0-9]+(\.[0-9]+)*(-IV[0-9]+)?", text, re.ASCII):
        raise ValueError("Version is not a version of Kafka, such as 3.0-IV1")
    return text


def _gzip_level(text: str) -> int:
    value = _whole(ConfigType.INT)(text)
    if value != -1 and not 1 <= value <= 9:
        raise ValueError("Value must be between 1 and 9 or equal to -1")
    return value


def _int(minimum: int | None = None, maximum: int | None = None) -> tuple[ConfigType, Callable[[str], Any]]:
    return ConfigType.INT, _whole(ConfigType.INT, minimum, maximum)


def _long(minimum: int | None = None) -> tuple[ConfigType, Callable[[str], Any]]:
    return ConfigType.LONG, _whole(ConfigType.LONG, minimum)


_BOOLEAN: Final = (ConfigType.BOOLEAN, _switch)
_REPLICAS: Final = (ConfigType.LIST, _throttled_replicas)

_TYPES: Final[Mapping[str, tuple[ConfigType, Callable[[str], Any]]]] = {
    "cleanup.policy": (ConfigType.LIST, _policy),
    "compression.gzip.level": (ConfigType.INT, _gzip_level),
    "compression.lz4.level": _int(1, 17),
    "compression.type": (
        ConfigType.STRING,
        _one_of("uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"),
    ),
    "compression.zstd.level": _int(-131072, 22),
    COPIED_BY: (ConfigType.STRING, str),
    "delete.retention.ms": _long(0),
    TAKES_DEAD_LETTERS: _BOOLEAN,
    "file.delete.delay.ms": _long(0),
    "flush.messages": _long(1),
    "flush.ms": _long(0),
    "follower.replication.throttled.replicas": _REPLICAS,
    "index.interval.bytes": _int(0),
    "leader.replication.throttled.replicas": _REPLICAS,
    "local.retention.bytes": _long(-2),
    "local.retention.ms": _long(-2),
    "max.compaction.lag.ms": _long(1),
    "max.message.bytes": _int(0),
    "message.downconversion.enable": _BOOLEAN,
    "message.format.version": (ConfigType.STRING, _version),
    "message.timestamp.after.max.ms": _long(0),
    "message.timestamp.before.max.ms": _long(0),
    "message.timestamp.difference.max.ms": _long(0),
    "message.timestamp.type": (ConfigType.STRING, _one_of("CreateTime", "LogAppendTime")),
    "min.cleanable.dirty.ratio": (ConfigType.DOUBLE, _ratio),
    "min.compaction.lag.ms": _long(0),
    "min.insync.replicas": _int(1),
    "preallocate": _BOOLEAN,
    "remote.copy.lag.bytes": _long(-1),
    "remote.copy.lag.ms": _long(-1),
    "remote.log.copy.disable": _BOOLEAN,
    "remote.log.delete.on.disable": _BOOLEAN,
    "remote.storage.enable": _BOOLEAN,
    "retention.bytes": _long(),
    "retention.ms": _long(-1),
    "segment.bytes": _int(14),
    "segment.index.bytes": _int(4),
    "segment.jitter.ms": _long(0),
    "segment.ms": _long(1),
    "unclean.leader.election.enable": _BOOLEAN,
}


def text_of(value: object) -> str:
    """The value of a field as Kafka writes it."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, frozenset):
        return ",".join(sorted(value))
    return ",".join(value) if isinstance(value, tuple) else str(value)


def _keys() -> dict[str, TopicKey]:
    defaults = LogConfig()
    keys = {}
    for field in fields(LogConfig):
        name = field.name.replace("_", ".")
        kind, parse = _TYPES[name]
        keys[name] = TopicKey(name, kind, text_of(getattr(defaults, field.name)), parse)
    return keys


TOPIC_KEYS: Final[Mapping[str, TopicKey]] = _keys()
"""All keys of topics, by name."""
