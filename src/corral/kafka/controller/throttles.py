"""The configs that throttle a reassignment (KIP-73), marked so that any program can take them back.

Each mark is written in one change with the values that it stands for. So a command can be killed at any moment.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.limits import STRING_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

RATE_KEYS: Final = ("leader.replication.throttled.rate", "follower.replication.throttled.rate")
REPLICA_KEYS: Final = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")
REPLACED_RATES: Final = "corral.replaced.throttled.rates"
"""A broker has this key while its rates are temporary. The value has both earlier rates, or ``none`` for each."""
_NONE: Final = "none"
_SEPARATOR: Final = "0:2147483647"
"""In a topic's list, the replicas after this one are temporary. Kafka's topics take no unknown keys, but any id."""

Changes = dict[str, str | None]
"""None deletes a key."""


def throttle_broker(config: Mapping[str, str], bytes_per_second: int, ceilings: Mapping[str, str]) -> Changes:
    """The changes for a broker that has this dynamic config. No rate gets higher than its value in ``ceilings``."""
    replaced = config.get(REPLACED_RATES) or ",".join(config.get(key, _NONE) for key in RATE_KEYS)
    # A value may also refer to a config provider.
    known = {key: int(ceilings[key]) for key in RATE_KEYS if ceilings.get(key, "").strip().isdecimal()}
    rates = {key: str(min(bytes_per_second, known.get(key, bytes_per_second))) for key in RATE_KEYS}
    return {**rates, REPLACED_RATES: replaced}


def is_mark(text: str) -> bool:
    """Whether a text is a value of :data:`REPLACED_RATES`."""
    return text.count(",") == 1


def throttle_topic(config: Mapping[str, str], moves: Iterable[tuple[int, Sequence[int], Sequence[int]]]) -> Changes:
    """The changes for a topic. A move is a partition with its original replicas and those that are added."""
    leaders, followers = [], []
    for partition, original, adding in moves:
        leaders += [f"{partition}:{broker}" for broker in original]
        followers += [f"{partition}:{broker}" for broker in adding]
    return {
        key: ",".join(dict.fromkeys((*listed, _SEPARATOR, *added)))
        for key, added in zip(REPLICA_KEYS, (leaders, followers), strict=True)
        if (listed := _items(config.get(key, ""))) != ["*"]
    }


def exclude_partitions(config: Mapping[str, str], partitions: Iterable[int]) -> Changes:
    """The changes for a topic after some moves. Listed replicas use up the rate even when they are in sync."""
    ended = set(map(str, partitions))
    changes: Changes = {}
    for key in REPLICA_KEYS:
        if _SEPARATOR in (listed := _items(config.get(key, ""))):
            start = listed.index(_SEPARATOR) + 1
            kept = [item for item in listed[start:] if item.partition(":")[0] not in ended]
            changes[key] = ",".join(listed[:start] + kept if kept else listed[: start - 1]) or None
    return changes


def lists_all(config: Mapping[str, str], changes: Changes) -> bool:
    """Whether the config of a topic has all replicas that some changes list."""
    return all(set(_items(config.get(key, ""))).issuperset(_items(value or "")) for key, value in changes.items())


def find_overflow(topic: str, changes: Changes) -> str:
    """Why a topic cannot have these changes; empty if it can. No request or response can carry a longer value."""
    if all(len(value or "") <= STRING_BYTES_MAX for value in changes.values()):
        return ""
    return f"{topic} has too many moves to list for a throttle: set its {' and '.join(REPLICA_KEYS)} to * meanwhile"


def release(config: Mapping[str, str]) -> Changes:
    """The changes that take a temporary throttle from a broker or a topic; empty if it has none."""
    changes: Changes = {}
    for key in REPLICA_KEYS:
        if _SEPARATOR in (listed := _items(config.get(key, ""))):
            changes[key] = ",".join(listed[: listed.index(_SEPARATOR)]) or None
    if REPLACED_RATES in config:
        changes[REPLACED_RATES] = None
        for key, rate in zip(RATE_KEYS, config[REPLACED_RATES].partition(",")[::2], strict=True):
            changes[key] = rate if rate not in ("", _NONE) else None
    return changes


def applied(config: Mapping[str, str], changes: Changes) -> dict[str, str]:
    """A config after some changes."""
    return {key: value for key, value in {**config, **changes}.items() if value is not None}


def _items(text: str) -> list[str]:
    return text.replace(",", " ").split()
