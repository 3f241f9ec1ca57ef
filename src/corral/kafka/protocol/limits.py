"""Limits on the counts and sizes in requests. docs/limits.md lists them for users.

A few bytes of a request can ask for gigabytes of memory, so ``socket.request.max.bytes`` alone does not protect the
broker. Each limit is checked before the work that it bounds.
"""

from __future__ import annotations

from typing import Final

REQUEST_ELEMENTS_MAX: Final = 500_000
"""Array elements and tagged fields in one request, at all levels together."""
RESPONSE_BYTES_MAX: Final = 100_000_000
"""Size of a response other than Fetch. librdkafka accepts no larger one by default."""
TOPIC_PARTITIONS_MAX: Final = 20_000
"""Partitions of one topic, and partitions that one request creates."""
CLUSTER_PARTITIONS_MAX: Final = 200_000
"""Partitions of all topics together."""
