"""Limits on the counts and sizes in requests. docs/kafka/limits.md lists them for users.

A few bytes of a request can ask for gigabytes of memory, so ``socket.request.max.bytes`` alone does not protect the
broker. Each limit is checked before the work that it bounds.
"""

from __future__ import annotations

from typing import Final

REQUEST_ELEMENTS_MAX: Final = 500_000
"""Array elements and tagged fields in one request, at all levels together."""
ATOMIC_ELEMENTS_MAX: Final = 50_000
"""The lower limit for a request that is handled in one step, and for a subscription or assignment inside one."""
CONTROL_ELEMENTS_MAX: Final = 4_000_000
"""The higher limit for requests between controller and brokers. They can describe the largest cluster allowed."""
TAGS_MAX: Final = 100
"""Tagged fields of one structure. No structure of Kafka 4 declares more than ten."""
STRING_BYTES_MAX: Final = 32_767
"""Kafka's limit, also in flexible versions."""
CLIENT_ID_BYTES_MAX: Final = 10_000
"""A member id begins with the client id, and must fit into a string even if each byte becomes U+FFFD."""
RESPONSE_BYTES_MAX: Final = 100_000_000
"""Size of a response other than Fetch. librdkafka accepts no larger one by default."""

TOPIC_PARTITIONS_MAX: Final = 20_000
"""Partitions of one topic."""
CLUSTER_PARTITIONS_MAX: Final = 200_000
"""Partitions of all topics together."""
CLUSTER_REPLICAS_MAX: Final = 1_000_000
"""Replicas of all partitions together."""
AUTO_CREATED_TOPICS_MAX: Final = 1000
"""Topics that one Metadata request creates. The client asks again for the others."""
ZNODE_BYTES_MAX: Final = 1_000_000
"""The replica assignment or the configs of a topic as JSON: below ZooKeeper's default ``jute.maxbuffer``."""

SUBTOPOLOGIES_MAX: Final = 2000
"""Subtopologies of a streams application."""
TOPOLOGY_PATTERNS_MAX: Final = 100
"""Regular expressions in a streams topology. Each is matched against all topics."""
