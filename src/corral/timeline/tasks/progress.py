"""What a task has read since its last commit, and how that changes a manifest."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.timeline.errors import ConflictError
from corral.timeline.rollup.roller import Counts

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.admin.identity import Identity
    from corral.timeline.manifest import FieldReport, Manifest
    from corral.timeline.writer import Offsets

MISSED: Final = "missedOffsets"
"""The counter of offsets that topics deleted before they were read."""
SERIES: Final = "unparseableInARow"
"""The counter of records that were skipped since the last usable one."""
NEW_FORMAT: Final = "formatIsNew"
"""Among the counters while no record was stored with the present format and time of the specification."""


class Progress:
    """Concerns only the topic partitions that the task reads: other processes may commit the others."""

    def __init__(self, stored: Manifest) -> None:
        self.offsets: Offsets = {}
        """After the last record that was rolled up."""
        self.identities: Mapping[str, Identity] = {}
        self.counts = Counts()
        self.missed = 0
        self.series = stored.counters.get(SERIES, 0)
        self.is_caught_up = False
        """Whether the task has been at the ends of all its topic partitions."""
        self._base_offsets = dict(stored.offsets)
        """Where the records begin that are not committed."""
        self._base_identities = dict(stored.identities)

    @property
    def is_empty(self) -> bool:
        return self.counts == Counts() and not self.missed

    def apply(self, latest: Manifest, report: FieldReport) -> dict[str, Any]:
        """The fields of the next manifest. Raises ConflictError if the new records do not continue ``latest``."""
        self._check(latest)
        offsets, identities = dict(latest.offsets), dict(latest.identities)
        self._advance(offsets, identities)
        new = self.counts._asdict() | {MISSED: self.missed}
        state = {SERIES: self.series} if self.series else {}
        if NEW_FORMAT in latest.counters and not (self.counts.processed or self.counts.processedWithError):
            state[NEW_FORMAT] = 1
        seen = latest.report.seen | report.seen
        missing = {name: nearest for name, nearest in report.missing.items() if name not in seen}
        return {
            "offsets": offsets,
            "identities": identities,
            "counters": {name: latest.counters.get(name, 0) + count for name, count in new.items()} | state,
            "report": report._replace(
                seen=seen, missing=missing, has_changes=report.has_changes or latest.report.has_changes
            ),
        }

    def mark_committed(self) -> None:
        self._advance(self._base_offsets, self._base_identities)
        self.counts, self.missed = Counts(), 0

    def _check(self, latest: Manifest) -> None:
        for topic, positions in self.offsets.items():
            stored, base = latest.offsets.get(topic, {}), self._base_offsets.get(topic, {})
            is_same_log = latest.identities.get(topic) in (self._base_identities.get(topic), self.identities[topic])
            for partition in positions:
                if not is_same_log or stored.get(partition) != base.get(partition):
                    raise ConflictError(
                        f"another process has stored the records of {topic}-{partition} in {latest.name}; "
                        "processes that share a datasource need --zookeeper"
                    )

    def _advance(self, offsets: dict[str, Mapping[int, int]], identities: dict[str, Identity]) -> None:
        for topic, positions in self.offsets.items():
            now = self.identities[topic]
            # A topic that is bound to another log now keeps no offset of the former one.
            is_rebound = identities.get(topic, now).conflict(now, "") is not None
            offsets[topic] = {**({} if is_rebound else offsets.get(topic, {})), **positions}
            identities[topic] = now
