"""What the coordinators need from the rest of the broker, apart from the journal."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple, Protocol

TopicFilter = Callable[[str], bool]
"""Whether a client may describe a topic. Filters are hashable, and equal filters give equal results."""


class Caller(NamedTuple):
    """The client that sent a request."""

    client_id: str
    client_host: str
    """Its address, without a slash."""
    version: int
    """Version of the request."""
    may_describe: TopicFilter | None = None
    """Limits what the client's regular expressions match (KAFKA-18813). None without an authorizer."""


class Topics(Protocol):
    """The topics of the cluster. The controller's MetadataCache is one."""

    def topic_id(self, name: str) -> bytes:
        """The id of a topic; NO_UUID if the topic is unknown."""

    def topic_name(self, topic_id: bytes) -> str | None:
        """The name of the topic that has an id."""

    def partition_count(self, topic: str) -> int:
        """Number of partitions of a topic; 0 if the topic is unknown."""

    @property
    def topics(self) -> Mapping[str, object]:
        """All topics by name."""
