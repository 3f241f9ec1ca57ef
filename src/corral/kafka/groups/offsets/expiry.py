"""Deletes committed offsets that no group needs any more, and groups that have neither members nor offsets."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from corral.kafka.groups.group import Group, GroupContext, unattended
from corral.kafka.groups.offsets.committed import TopicAndPartition
from corral.kafka.groups.offsets.requests import OffsetRequests
from corral.kafka.groups.registry import GroupRegistry
from corral.kafka.protocol.errors import ErrorCode
from corral.system.turns import Steps, Turn

log: Final = logging.getLogger(__name__)

_EXPIRED: Final = "they have expired (offsets.retention.minutes)"
_DELETED: Final = "their topics no longer exist"
_MINUTE_MS: Final = 60_000
_GROUP_US: Final = 8
_DELETION_US: Final = 100
"""Estimated time to write the tombstones of a group, apart from the time for each."""
_TOMBSTONE_US: Final = 10


class OffsetExpiry:
    """Walks over all groups in turns: every ``offsets.retention.check.interval.ms``, and when topics are deleted."""

    def __init__(self, context: GroupContext, registry: GroupRegistry, requests: OffsetRequests) -> None:
        self._context = context
        self._registry = registry
        self._requests = requests
        self._deleted: dict[str, int] = {}
        """Deleted topics that wait for the next walk, each with the order of offsets at its deletion."""

    def start(self, now_ms: int) -> None:
        """Begin the next round after one interval."""
        if not self._context.timers.is_running(_TIMER):
            deadline_ms = now_ms + self._context.config.offsets_retention_check_interval_ms
            self._context.timers.start(
                _TIMER, deadline_ms, partial(self._take_turn, _TIMER, self._walk(self._expired, _EXPIRED))
            )

    def topics_deleted(self, names: Iterable[str]) -> None:
        """Delete the offsets that are committed for these topics now. With few groups that is done at once."""
        self._deleted |= dict.fromkeys(names, self._registry.next_order())
        if not self._context.timers.is_running(_DELETION_TIMER):
            self._take_turn(_DELETION_TIMER, self._walk_for_deleted(), 0)

    def _take_turn(self, timer: str, steps: Steps[None], now_ms: int) -> None:
        turn = Turn()
        if any(map(turn.is_over_after, steps)):
            self._context.timers.start(timer, now_ms + 1, partial(self._take_turn, timer, steps))
        elif timer == _TIMER:
            self.start(now_ms)

    def _walk(self, select: Callable[[Group], list[TopicAndPartition] | None], reason: str) -> Steps[None]:
        """Delete the offsets that ``select`` returns for a group, and the group if it is unused then. None skips it."""
        for group_id in [group.group_id for group in self._registry.all_groups()]:
            group = self._registry.find(group_id)
            if group is None:
                continue
            cost_us = _GROUP_US + sum(map(len, group.offsets.by_topic.values())) // 2
            offsets = select(group)
            if offsets:
                log.info("deleting %d committed offsets of group %r: %s", len(offsets), group_id, reason)
            if offsets or (offsets is not None and group.is_unused):
                self._forget(group, offsets)
                cost_us += _DELETION_US + _TOMBSTONE_US * len(offsets)
            yield cost_us

    def _walk_for_deleted(self) -> Steps[None]:
        while self._deleted:
            deleted, self._deleted = self._deleted, {}
            yield from self._walk(partial(_of_deleted_topics, deleted), _DELETED)

    def _expired(self, group: Group) -> list[TopicAndPartition]:
        wall_ms = self._context.wall_ms()
        retention_ms = self._context.config.offsets_retention_minutes * _MINUTE_MS
        unused_since_ms = group.offsets_expire_from()
        expired = []
        for topic, partitions in group.offsets.by_topic.items():
            if group.has_members and group.is_subscribed_to(topic):
                continue
            for partition, committed in partitions.items():
                since_ms = committed.commit_timestamp if unused_since_ms is None else unused_since_ms
                expires_ms = committed.expire_timestamp if committed.expire_timestamp >= 0 else since_ms + retention_ms
                if wall_ms >= expires_ms and group.offsets.is_stable(topic, partition):
                    expired.append((topic, partition))
        return expired

    def _forget(self, group: Group, offsets: list[TopicAndPartition]) -> None:
        """Delete offsets, and the group if it was only there for them."""

        def deleted(error: ErrorCode) -> None:
            if not error:
                self.remove_if_unused(group)

        self._requests.forget(group, offsets, deleted)

    def remove_if_unused(self, group: Group) -> None:
        """Delete a group without members and offsets."""
        if group.is_unused and self._registry.find(group.group_id) is group:
            self._registry.remove(group)
            group.stop(ErrorCode.COORDINATOR_NOT_AVAILABLE)
            self._context.write(group.group_id, group.deletions(), unattended)


def _of_deleted_topics(deleted: Mapping[str, int], group: Group) -> list[TopicAndPartition] | None:
    """A later commit belongs to a new topic of the same name, and stays."""
    offsets = [(topic, index) for topic, index, committed in group.offsets if committed.order < deleted.get(topic, 0)]
    return offsets or None


_TIMER: Final = "expiry of offsets"
_DELETION_TIMER: Final = "offsets of deleted topics"
