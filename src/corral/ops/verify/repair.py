"""Has the replicas that an operator names copied again. A comparison cannot tell which copy is the right one.

But it reports only the first difference, and a later one may be a fault of the source. So the source is read first.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from corral.kafka.admin.cluster import describe_topics
from corral.kafka.admin.configs import describe_topic_configs
from corral.kafka.admin.recopy import recopy_replica
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.ops.verify.partition import POLICY_KEYS, Policy
from corral.ops.verify.replica import Replica
from corral.ops.verify.results import DifferenceError, MovedError, NotComparableError, UnreadableError, Verdict

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.ops.verify.meter import Meter


class Recopy(NamedTuple):
    """A replica that the operator takes for wrong."""

    partition: TopicPartition
    broker: int


async def recopy_unequal(
    brokers: ClientProperties, wanted: Sequence[Recopy], partitions: Iterable[dict[str, Any]], meter: Meter
) -> list[dict[str, Any]]:
    """Begin the copies, and return the error of each. ``partitions`` are the results of a comparison, as JSON."""
    verdicts = {(row["topic"], row["partition"]): row["verdict"] for row in partitions}
    outcomes = []
    meter.partitions = len(wanted)
    async with KafkaClient(brokers, "corral-verify", fail_fast=True) as client:
        for partition, broker in wanted:
            if verdicts.get(partition, Verdict.EQUAL) == Verdict.EQUAL:
                reason = "its replicas are equal" if partition in verdicts else "it was not found"
                error: str | None = f"{partition} is not copied again: {reason}"
            else:
                try:
                    if (error := await check_source(client, Recopy(partition, broker), meter)) is None:
                        await recopy_replica(client, partition.topic, partition.partition, broker)
                except ClientError as failure:
                    error = str(failure)
            outcomes.append({**partition._asdict(), "broker": broker, "error": error})
            meter.partitions_done += 1
    return outcomes


async def check_source(client: KafkaClient, wanted: Recopy, meter: Meter) -> str | None:
    """Why the replica that would be copied cannot replace the wanted one; None if it can. Raises ClientError."""
    partition, broker = wanted
    topic = (await describe_topics(client, [partition.topic])).complete()[partition.topic]
    row = next((each for each in topic.partitions if each.partition == partition.partition), None)
    if row is None or broker not in row.replicas:
        return f"{partition} is not copied again: broker {broker} has no replica of it"
    # A leader hands over to the first other replica in sync.
    successor = next((each for each in row.replicas if each != broker and each in row.in_sync), None)
    source = successor if row.leader == broker else row.leader
    if source is None:
        return f"{partition} is not copied again: no other replica is in sync and can lead"
    configs = await describe_topic_configs(client, [partition.topic], POLICY_KEYS)
    policy = Policy.of(configs.complete("describe the settings of {}")[partition.topic])
    refusal = f"{partition} is not copied again from broker {source}"
    try:
        await _read_source(*(Replica(client, partition, each, meter, {}) for each in (source, broker)), policy=policy)
    except DifferenceError as error:
        return f"{refusal}: {error}; make a right replica the leader, and copy broker {source} again first"
    except (MovedError, NotComparableError, UnreadableError) as error:
        return f"{refusal}: {error}"
    return None


async def _read_source(source: Replica, replaced: Replica, *, policy: Policy) -> None:
    """Raise DifferenceError if the source is damaged, or has a gap in which the replaced replica has records."""

    async def check_gap(gap: range) -> None:
        if gap and not policy.compacts and await _has_records(replaced, gap):
            reason = f"it lacks the offsets {gap.start} to {gap.stop - 1}, where broker {replaced.broker} has records"
            raise DifferenceError(gap.start, reason)

    source.is_tiered = policy.is_tiered
    offset = await source.local_start()
    end = (await source.probe(offset)).high_watermark
    while offset < end:
        batches, following = await source.read(offset, committed=False)
        for batch in batches:
            if not batch.is_intact:
                raise DifferenceError(offset, f"the batch at offset {batch.base_offset} has a wrong CRC there")
            # Before Kafka 0.11, a compressed batch names only its last offset.
            if batch.magic >= 2:
                await check_gap(range(offset, batch.base_offset))
            offset = batch.last_offset + 1
        await check_gap(range(offset, following))
        offset = following


async def _has_records(replica: Replica, offsets: range) -> bool:
    """Whether it has an intact batch there. One that is damaged there has none to lose."""
    try:
        start = max(offsets.start, await replica.local_start())
        if start >= min(offsets.stop, (await replica.probe(start)).high_watermark):
            return False
        batches, _ = await replica.read(start, committed=False)
    except (DifferenceError, MovedError):
        return False
    return any(batch.base_offset < offsets.stop and batch.is_intact for batch in batches)
