"""Settings of single groups, which administrators set as a resource of type GROUP. Others get the broker's."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from corral.kafka.groups.config import GroupConfig
from corral.kafka.groups.share.partition import Limits

LATEST: Final = "latest"
EARLIEST: Final = "earliest"
BY_DURATION: Final = "by_duration:"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
COPY_DEAD_LETTERS: Final = "errors.deadletterqueue.copy.record.enable"

_TOPIC_NAME: Final = re.compile(r"[a-zA-Z0-9._-]{0,249}")
_DURATION: Final = re.compile(r"P(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,3})\d*)?S)?)?", re.IGNORECASE)


class GroupKey(NamedTuple):
    """A setting of a group."""

    broker_key: str = ""
    """For numbers: the field of :class:`GroupConfig` with the default."""
    minimum: int | str = 0
    """For numbers: the smallest one, or the field of :class:`GroupConfig` that has it."""
    maximum: int | str = 0
    default: str = ""
    """For all other settings."""


def _bounded(kind: str, name: str) -> GroupKey:
    """A number whose default and bounds are all settings of the broker."""
    return GroupKey(f"group_{kind}_{name}", f"group_{kind}_min_{name}", f"group_{kind}_max_{name}")


GROUP_KEYS: Final = {
    "consumer.session.timeout.ms": _bounded("consumer", "session_timeout_ms"),
    "consumer.heartbeat.interval.ms": _bounded("consumer", "heartbeat_interval_ms"),
    "consumer.assignment.interval.ms": GroupKey("group_consumer_assignment_interval_ms", 0, 15_000),
    "streams.session.timeout.ms": _bounded("streams", "session_timeout_ms"),
    "streams.heartbeat.interval.ms": _bounded("streams", "heartbeat_interval_ms"),
    "streams.assignment.interval.ms": GroupKey("group_streams_assignment_interval_ms", 0, 15_000),
    "streams.initial.rebalance.delay.ms": GroupKey("group_streams_initial_rebalance_delay_ms", 0, 2**31 - 1),
    "streams.num.standby.replicas": GroupKey(
        "group_streams_num_standby_replicas", 0, "group_streams_max_standby_replicas"
    ),
    "share.session.timeout.ms": _bounded("share", "session_timeout_ms"),
    "share.heartbeat.interval.ms": _bounded("share", "heartbeat_interval_ms"),
    "share.record.lock.duration.ms": _bounded("share", "record_lock_duration_ms"),
    "share.delivery.count.limit": GroupKey("group_share_delivery_count_limit", 2, 10),
    "share.partition.max.record.locks": GroupKey("group_share_partition_max_record_locks", 100, 4000),
    "share.auto.offset.reset": GroupKey(default=LATEST),
    "share.isolation.level": GroupKey(default="read_uncommitted"),
    "share.renew.acknowledge.enable": GroupKey(default="true"),
    DEAD_LETTER_TOPIC: GroupKey(default=""),
    COPY_DEAD_LETTERS: GroupKey(default="false"),
}
"""All settings of groups by their key."""
_SWITCHES: Final = ("share.renew.acknowledge.enable", COPY_DEAD_LETTERS)
"""Kafka takes their values in any case."""


def parse_duration(text: str) -> int:
    """Milliseconds of an ISO 8601 duration such as ``PT1H30M``. Raises ValueError."""
    matched = _DURATION.fullmatch(text)
    if matched is None or not any(matched.groups()):
        raise ValueError(f"{text} is not a duration such as P1D or PT1H30M")
    days, hours, minutes, seconds, fraction = matched.groups(default="0")
    whole = ((int(days) * 24 + int(hours)) * 60 + int(minutes)) * 60 + int(seconds)
    return whole * 1000 + int(fraction.ljust(3, "0"))


def check_group_setting(config: GroupConfig, key: str, value: str) -> None:
    """Refuse a setting that groups do not have, or a value that it cannot have. Raises ValueError."""
    setting = GROUP_KEYS.get(key)
    if setting is None:
        raise ValueError(f"{key} is not a setting of groups")
    if key == "share.auto.offset.reset":
        if value.startswith(BY_DURATION):
            parse_duration(value.removeprefix(BY_DURATION))
        elif value not in (LATEST, EARLIEST):
            raise ValueError(f"{key} is {value}, but must be latest, earliest, or by_duration: and a duration")
    elif key == "share.isolation.level":
        if value not in ("read_committed", "read_uncommitted"):
            raise ValueError(f"{key} is {value}, but must be read_committed or read_uncommitted")
    elif key == DEAD_LETTER_TOPIC:
        if value.startswith("__") or not _TOPIC_NAME.fullmatch(value):
            raise ValueError(f"{key} is {value}, but must be the name of a topic that does not begin with __")
    elif key in _SWITCHES:
        if value.lower() not in ("true", "false"):
            raise ValueError(f"{key} is {value}, but must be true or false")
    else:
        least, most = _limit(config, setting.minimum), _limit(config, setting.maximum)
        if not value.isdecimal() or not least <= int(value) <= most:
            raise ValueError(f"{key} is {value}, but must be from {least} to {most}")


def _limit(config: GroupConfig, limit: int | str) -> int:
    return limit if isinstance(limit, int) else int(getattr(config, limit))


class GroupSettings:
    """Finds what applies to a group. ``overrides`` returns the settings that administrators gave to it."""

    def __init__(self, config: GroupConfig, overrides: Callable[[str], Mapping[str, str]]) -> None:
        self._config = config
        self._overrides = overrides
        self._default_limits = self._share_limits({})

    def number(self, group_id: str, key: str) -> int:
        """A setting that is a number."""
        return self._number(self._overrides(group_id), key)

    def _number(self, overrides: Mapping[str, str], key: str) -> int:
        text = overrides.get(key)
        return int(text) if text is not None else int(getattr(self._config, GROUP_KEYS[key].broker_key))

    def text(self, group_id: str, key: str) -> str:
        """A setting that is a word."""
        text = self._overrides(group_id).get(key, GROUP_KEYS[key].default)
        return text.lower() if key in _SWITCHES else text

    def share_limits(self, group_id: str) -> Limits:
        """The limits of a share group in one partition."""
        overrides = self._overrides(group_id)
        return self._share_limits(overrides) if overrides else self._default_limits

    def _share_limits(self, overrides: Mapping[str, str]) -> Limits:
        return Limits(
            lock_ms=self._number(overrides, "share.record.lock.duration.ms"),
            deliveries=self._number(overrides, "share.delivery.count.limit"),
            window=self._number(overrides, "share.partition.max.record.locks"),
            has_dead_letter_topic=bool(overrides.get(DEAD_LETTER_TOPIC)),
        )
