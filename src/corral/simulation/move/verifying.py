"""``corral move verify`` on logs that were read before, and the plain model of what "the same" promises.

The command reads with librdkafka, which needs real sockets. Its scope, comparisons and verdicts are the real ones here.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from corral.kafka.copying.inventory import read_topics
from corral.move.opposite import READERS
from corral.move.verify.aborted import Gaps
from corral.move.verify.consuming import Consumed
from corral.move.verify.schemas import SchemaComparison
from corral.move.verify.scope import read_scope, returning_topics
from corral.move.verify.verdicts import Comparer
from corral.move.verify.writers import Writers, read_both
from corral.registry.copying.checking import RegistryOptions
from corral.registry.copying.known import Schemas
from corral.simulation.move.invariants import number_of
from corral.simulation.move.shop import PARTITIONS, REGISTRY, read_log

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record
    from corral.registry.copying.checking import Findings
    from corral.simulation.move.applications import Applications
    from corral.simulation.move.shop import Written


class Snapshot:
    """The committed records of a cluster; see :class:`corral.move.verify.verdicts.Logs`."""

    def __init__(self, logs: Mapping[TopicPartition, Sequence[Record]]) -> None:
        self.logs = logs
        self.with_unread_headers: set[TopicPartition] = set()

    @classmethod
    async def read(cls, cluster: Applications) -> Snapshot:
        # The registry last, so that it has the schemas of all records.
        return cls({partition: await read_log(cluster, partition) for partition in (*PARTITIONS, REGISTRY)})

    def numbers(self, partition: TopicPartition) -> list[int]:
        return [*map(number_of, self.logs[partition])]

    def schemas(self) -> Schemas:
        schemas = Schemas(REGISTRY.topic)
        for record in self.logs[REGISTRY]:
            schemas.apply(record.key, record.value)
        return schemas

    def offsets(self, partition: TopicPartition) -> tuple[range, range]:
        log = self.logs[partition]
        return range(log[-1].offset + 1 if log else 0), range(0)

    def records(self, partition: TopicPartition, offsets: range, **_: bool) -> Iterator[Consumed]:
        for each in self.logs[partition]:
            if each.offset in offsets:
                digest = hash((each.timestamp, each.key, each.value, *each.headers))
                yield Consumed(each.offset, each.timestamp, each.key, each.value is None, digest, hash(each.value))

    def later_records(self, *_: object) -> Iterator[Consumed]:
        return iter(())


class Verified(NamedTuple):
    """What the command has said."""

    same: list[TopicPartition]
    different: list[TopicPartition]
    findings: Findings


async def verify(source: CopyClient, target: CopyClient, move: str, ours: Snapshot, theirs: Snapshot) -> Verified:
    """Compare the applications' topics of a move. Raises ClientError, CopyError."""
    scope = await read_scope(source, target, move, None, READERS)
    partitions = [each for each in PARTITIONS if each.topic in scope.topics]
    copies = await read_topics(target, scope.topics)
    unordered = await returning_topics(source, target, scope.topics, READERS)

    def find_same(writers: Writers) -> list[TopicPartition]:
        comparer = Comparer(ours, theirs, scope, copies, unordered, writers)
        return [each for each in partitions if comparer.verdict(each, Gaps()).is_same]

    def interrupt() -> NoReturn:
        raise _NeedsCheckpointsError

    try:
        same = find_same(Writers(interrupt))
    except _NeedsCheckpointsError:
        checkpoints = await read_both(source, target, READERS)
        same = find_same(Writers(lambda: checkpoints))
    schemas = SchemaComparison(ours.schemas(), theirs.schemas(), RegistryOptions())
    for partition in partitions:
        for record in ours.logs[partition]:
            schemas.sightings.add_record(partition.topic, record.key, record.value, record.headers)
    return Verified(same, [each for each in partitions if each not in same], schemas.finish(scope.topics))


class _NeedsCheckpointsError(Exception):
    """The comparison cannot wait for them, because it is not a coroutine."""


def has_all(log: Sequence[int], copy: Sequence[int], *, needs_order: bool) -> bool:
    """Whether a copy has each record of a log, and no more often than that."""
    shared = [number for number in copy if number in log]
    return shared == log if needs_order else Counter(shared) == Counter(log)


def has_newest(log: Sequence[int], copy: Sequence[int], records: Sequence[Written], *, may_overwrite: bool) -> bool:
    """Whether each key of a compacted log ends with the same record in a copy, or with a newer one."""
    for key, ours in {records[number].key: number for number in log}.items():
        versions = [number for number in copy if records[number].key == key]
        is_deleted = records[ours].is_tombstone and (not versions or records[versions[-1]].is_tombstone)
        if not is_deleted and (not versions or versions[-1] < ours):
            return False
        newer = [number for number in versions if number > ours and number not in log]
        is_overwritten = newer and versions[-1] == ours and not (is_deleted and records[newer[-1]].is_tombstone)
        if is_overwritten and not may_overwrite:
            return False
    return True
