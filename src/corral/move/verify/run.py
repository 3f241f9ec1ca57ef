"""Checks that the target has what the source has, with ordinary consumers and without the move's checkpoints."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.copying.client import run_with
from corral.kafka.copying.errors import PartitionError
from corral.kafka.copying.inventory import read_topics
from corral.kafka.copying.topic_settings import losses
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.late_copies import LateCopies
from corral.move.state import NEEDS_READ_COMMITTED
from corral.move.verify.aborted import Gaps
from corral.move.verify.comparing import compare_keys, compare_logs, describe_offsets
from corral.move.verify.consuming import PlainConsumer
from corral.move.verify.scope import check_distinct, returning_topics
from corral.move.verify.writers import Writers

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Mapping, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.inventory import Topic
    from corral.move.verify.comparing import Comparison
    from corral.move.verify.consuming import Consumed
    from corral.move.verify.scope import Scope
    from corral.registry.copying.sightings import Sightings

_WINDOW_PARTITIONS: Final = 500
_WINDOW_OFFSETS: Final = 400_000
"""Partitions are read together up to these limits. Their keys and digests are in memory meanwhile."""


class Verdict(NamedTuple):
    """The result for one partition."""

    is_same: bool
    text: str
    warnings: tuple[str, ...] = ()


def verify_topics(
    source: CopyClient, target: CopyClient, scope: Scope, wait_s: float, sightings: Sightings
) -> Iterator[Verdict]:
    """Compare each partition of the source's topics in a scope. Raises ClientError, CopyError, KafkaException.

    ``sightings`` gets the source's records.
    """
    topics, writers = scope.topics, Writers(source, target, wait_s)
    copies = run_with(read_topics(target, topics), target)
    run_with(check_distinct(source, target, copies), source, target)
    unordered = run_with(returning_topics(source, target, topics), source, target)
    partitions = [TopicPartition(name, index) for name, topic in topics.items() for index in range(topic.partitions)]
    with (
        PlainConsumer(source, wait_s, sightings=sightings) as ours,
        PlainConsumer(target, wait_s) as theirs,
        PlainConsumer(target, 0, "read_uncommitted") as uncommitted,
    ):
        verifier = _Verifier(source, target, ours, theirs, uncommitted, scope, copies, unordered, writers)
        done = 0
        while done < len(partitions):
            verdicts = verifier.verify_some(partitions[done : done + _WINDOW_PARTITIONS])
            done += len(verdicts)
            yield from verdicts


@dataclass(frozen=True, slots=True)
class _Verifier:
    source: CopyClient
    target: CopyClient
    ours: PlainConsumer
    theirs: PlainConsumer
    uncommitted: PlainConsumer
    scope: Scope
    copies: Mapping[str, Topic]
    unordered: Container[str]
    """Topics that are copied in both directions, so that each cluster has its own order of the records."""
    writers: Writers

    def verify_some(self, partitions: Sequence[TopicPartition]) -> list[Verdict]:
        """Compare the first of these partitions: as many as fit into memory together, or one of any size."""
        run_with(self.ours.list_offsets(partitions), self.source)
        run_with(self.theirs.list_offsets([*filter(self._exists, partitions)]), self.target)
        gaps: dict[TopicPartition, Gaps] = {}
        ours, theirs, size = {}, {}, 0
        for partition in partitions:
            # The comparison meets the same error, and reports it.
            with suppress(PartitionError):
                offsets, copied = self.ours.offsets(partition)[0], self._copied(partition)[0]
                size += len(offsets) + len(copied)
                if gaps and size > _WINDOW_OFFSETS:
                    break
                ours[partition], theirs[partition] = offsets, copied
            gaps[partition] = Gaps()
        self.ours.prefetch(ours)
        self.theirs.prefetch(theirs)
        verdicts = {}
        for partition, of_copy in gaps.items():
            try:
                verdicts[partition] = self._verify(partition, of_copy)
            except PartitionError as error:
                verdicts[partition] = Verdict(False, f"{partition}: NOT COMPARED, {error.reason}")
        spans = {partition: span for partition, of_copy in gaps.items() for span in of_copy.spans()[:1]}
        self.uncommitted.prefetch(
            {partition: span for partition, span in spans.items() if span.stop <= theirs[partition].stop}
        )
        return [verdict._replace(warnings=(*self._warnings(each, gaps[each]),)) for each, verdict in verdicts.items()]

    def _exists(self, partition: TopicPartition) -> bool:
        return partition.topic in self.copies and partition.partition < self.copies[partition.topic].partitions

    def _copied(self, partition: TopicPartition) -> tuple[range, range]:
        return self.theirs.offsets(partition) if self._exists(partition) else (range(0), range(0))

    def _warnings(self, partition: TopicPartition, gaps: Gaps) -> Iterator[str]:
        if (copy := self.copies.get(partition.topic)) is None:
            return
        if partition.partition == 0:
            yield from _warnings(self.scope.topics[partition.topic], copy)
        count = last = 0
        try:
            for span in gaps.spans():
                for record in self.uncommitted.records(partition, span, is_compacted=copy.is_compacted):
                    if record.offset in gaps:
                        count, last = count + 1, record.offset
        except PartitionError as error:
            yield f"{partition}: the target may have aborted copies ({error.reason}): {NEEDS_READ_COMMITTED}"
        if count:
            yield (
                f"{partition}: the target has {count} aborted or uncommitted records up to its offset {last}, as an"
                f" interrupted run leaves them: {NEEDS_READ_COMMITTED}"
            )

    def _compare(self, partition: TopicPartition, gaps: Gaps) -> Comparison:
        topic, copy, ours = self.scope.topics[partition.topic], self.copies.get(partition.topic), self.ours
        (offsets, _), (copied, hidden) = ours.offsets(partition), self._copied(partition)
        read_source = partial(ours.records, partition, offsets, is_compacted=topic.is_compacted)

        def read_target() -> Iterator[Consumed]:
            records = self.theirs.records(partition, copied, is_compacted=copy is not None and copy.is_compacted)
            return gaps.watch(copied, hidden, records)

        def read_later() -> Iterator[Consumed]:
            run_with(ours.list_offsets([partition]), self.source)
            return ours.records(partition, range(offsets.stop, ours.offsets(partition)[0].stop), is_compacted=True)

        if not topic.is_compacted:
            return compare_logs(read_source, read_target, has_deleted=offsets.start > 0)
        has_expired = offsets.start > 0 and "delete" in topic.all_settings["cleanup.policy"]
        return compare_keys(
            read_source,
            read_target,
            self.scope.outrun.get(partition, ()),
            read_later,
            has_expired=has_expired,
            is_unseen=partial(self.writers.is_unseen, partition),
            may_skip=self.scope.late_copies[partition.topic] is LateCopies.SKIP,
        )

    def _verify(self, partition: TopicPartition, gaps: Gaps) -> Verdict:
        (_, hidden), (copied, hidden_there) = self.ours.offsets(partition), self._copied(partition)
        copy, needs_order = self.copies.get(partition.topic), partition.topic not in self.unordered
        result = self._compare(partition, gaps)
        faults = [] if self._exists(partition) else ["the target does not have this partition"]
        may_overwrite = self.scope.late_copies[partition.topic] is LateCopies.APPEND
        faults += _faults(result, needs_order=needs_order, may_overwrite=may_overwrite)
        if hidden:
            faults.append(f"an open transaction at the source hides offsets {hidden[0]} to {hidden[-1]}")
        remarks = []
        if result.extra:
            remarks.append(f"{result.extra} more only at the target")
        if partition in self.ours.with_unread_headers:
            remarks.append("headers are not compared in records with a header name that is not UTF-8")
        if result.replaced:
            remarks.append(f"{result.replaced} keys have later records at the target")
        if result.skipped:
            remarks.append(f"{result.skipped} keys have newer records of another writer in place of their copies")
        if result.overwritten and may_overwrite:
            remarks.append(f"copies have replaced newer records of {len(result.overwritten)} keys, as chosen")
        if result.is_reordered and not needs_order:
            remarks.append("in another order, as after copying in both directions")
        if result.missing and copied.start:
            remarks.append(f"the target has deleted its offsets below {copied.start}")
        if result.missing and hidden_there:
            remarks.append(f"an open transaction at the target hides its offsets from {hidden_there[0]} on")
        if result.missing and copy is not None and copy.all_settings.get("message.timestamp.type") == "LogAppendTime":
            remarks.append("the target may have replaced timestamps (message.timestamp.type)")
        counts = f"{result.records} and {result.records - result.missing_count + result.duplicates} records"
        head = f"{partition}: {'DIFFERENT' if faults else 'the same'}, {counts}"
        return Verdict(not faults, "; ".join([head, *faults, *remarks]))


def _warnings(topic: Topic, copy: Topic) -> Iterator[str]:
    yield from losses(topic.name, topic.all_settings, copy.all_settings)
    if copy.partitions > topic.partitions:
        yield (
            f"{topic.name} has {copy.partitions} partitions at the target and {topic.partitions} at the source: the"
            " further ones are not read, and producers choose other partitions for their keys there"
        )


def _faults(result: Comparison, *, needs_order: bool, may_overwrite: bool) -> Iterator[str]:
    if result.missing:
        yield f"the target lacks {result.missing_count}, at the source's offsets {result.describe_missing()}"
    if result.undeleted:
        yield (
            f"the target keeps {len(result.undeleted)} keys that the source has deleted, at its own offsets"
            f" {describe_offsets(result.undeleted)}: their tombstones expired before they were copied, so delete"
            " them there, unless the target's own producers wrote them"
        )
    if result.overwritten and not may_overwrite:
        yield (
            f"late copies have replaced newer records of {len(result.overwritten)} keys, at the target's offsets"
            f" {describe_offsets(result.overwritten)}: write those again before compaction removes them"
        )
    if result.duplicates:
        yield f"the target has {result.duplicates} duplicates"
    if result.is_reordered and needs_order:
        yield "the target has them in another order"
