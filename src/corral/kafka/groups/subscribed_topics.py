"""The topics that the members of a group subscribe to, and whether they have changed."""

from __future__ import annotations

import hashlib
from collections import Counter
from typing import NamedTuple

from corral.kafka.groups.ports import TopicFilter, Topics
from corral.kafka.groups.topic_patterns import matching_topics


class Subscription(NamedTuple):
    """The topics that a member wants to read."""

    names: frozenset[str]
    pattern: str = ""
    """A regular expression for further topics; empty if there is none."""
    may_describe: TopicFilter | None = None
    """The pattern matches only topics that pass this filter."""


class SubscribedTopics:
    """Counts subscriptions, because most members of a group have the same one."""

    def __init__(self, topics: Topics) -> None:
        self.hash = 0
        """Stands for names, ids and partitions at the last :meth:`remember`."""
        self._topics = topics
        self._subscriptions: Counter[Subscription] = Counter()
        self._matches: dict[str, frozenset[str]] = {}
        """The topics that each regular expression matches."""
        self._resolved: dict[Subscription, frozenset[str]] = {}
        """Cached results of :meth:`names` for subscriptions with a pattern."""
        self._seen_version = -1

    def add(self, subscription: Subscription) -> None:
        """A member has this subscription. Raises InvalidPatternError."""
        pattern = subscription.pattern
        if pattern and pattern not in self._matches:
            self._matches[pattern] = matching_topics(pattern, self._topics.topics)
        self._subscriptions[subscription] += 1

    def remove(self, subscription: Subscription) -> None:
        """A member no longer has this subscription."""
        self._subscriptions[subscription] -= 1
        if not self._subscriptions[subscription]:
            del self._subscriptions[subscription]
            self._resolved.pop(subscription, None)
            pattern = subscription.pattern
            if not any(other.pattern == pattern for other in self._subscriptions):
                self._matches.pop(pattern, None)

    def names(self, subscription: Subscription) -> frozenset[str]:
        """The topics of a subscription, whether they exist or not."""
        names, pattern, may_describe = subscription
        if not pattern:
            return names
        if subscription not in self._resolved:
            self._resolved[subscription] = names.union(filter(may_describe, self._matches.get(pattern, ())))
        return self._resolved[subscription]

    def ids(self, subscription: Subscription) -> frozenset[bytes]:
        """The ids of those topics of a subscription that exist."""
        topics = self._topics
        return frozenset(topics.topic_id(name) for name in self.names(subscription) if topics.partition_count(name))

    def partition_counts(self) -> dict[bytes, int]:
        """The number of partitions of each existing topic that a member subscribes to."""
        return {
            self._topics.topic_id(name): count for name in self._all() if (count := self._topics.partition_count(name))
        }

    def __contains__(self, topic: str) -> bool:
        """Whether a subscription names or matches the topic, also if it is new or an ACL hides it for now."""
        return any(topic in each.names for each in self._subscriptions) or any(
            topic in known or matching_topics(pattern, [topic]) for pattern, known in self._matches.items()
        )

    def have_changed(self, version: int) -> bool:
        """Whether the topics are others than at the last :meth:`remember`. ``version`` grows with every change."""
        if version == self._seen_version:
            return False
        self._seen_version = version
        names = self._topics.topics
        self._matches = {pattern: matching_topics(pattern, names) for pattern in self._matches}
        self._resolved.clear()
        return self._hash() != self.hash

    def remember(self) -> None:
        """The group has a new epoch for the topics as they are now."""
        self.hash = self._hash()

    def _all(self) -> frozenset[str]:
        return frozenset[str]().union(*(self.names(subscription) for subscription in self._subscriptions))

    def _hash(self) -> int:
        digest = hashlib.blake2b(digest_size=8)
        for name in sorted(self._all()):
            digest.update(f"{name}:{self._topics.topic_id(name).hex()}:{self._topics.partition_count(name)}\n".encode())
        return int.from_bytes(digest.digest(), "big", signed=True)
