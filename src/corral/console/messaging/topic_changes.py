"""Changes of a topic that the page shows before it makes them: delete old records, and move replicas."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.console.errors import ConsoleError
from corral.kafka.admin import offsets as admin_offsets
from corral.kafka.admin.replicas import alter_reassignments
from corral.kafka.controller.redistribution import plan_replicas
from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.console.messaging.brokers import Brokers


async def delete_records(
    brokers: Brokers, name: str, offsets: Mapping[int, int], *, only_check: bool
) -> list[dict[str, int]]:
    """Delete the records of partitions before an offset. Returns what is deleted, or would be."""
    partitions = [TopicPartition(name, number) for number in sorted(offsets)]
    ranges = (await admin_offsets.offset_ranges(brokers, partitions)).complete("nothing can be deleted from {}")
    rows = []
    for (_, number), bounds in ranges.items():
        if offsets[number] > bounds.end:
            raise ConsoleError(
                f"nothing was deleted: partition {number} ends at {bounds.end}, before {offsets[number]}"
            )
        before = bounds.clamp(offsets[number])
        rows.append({"partition": number, "first": bounds.first, "before": before, "records": before - bounds.first})
    if not only_check:
        wanted = {TopicPartition(name, row["partition"]): row["before"] for row in rows if row["records"]}
        (await admin_offsets.delete_records(brokers, wanted)).complete("partition {}")
    return rows


async def move_replicas(
    brokers: Brokers, name: str, allowed: Sequence[int], copies: int | None, *, only_check: bool
) -> list[dict[str, Any]]:
    """Spread the replicas of a topic over some brokers, with as few moves as possible. Returns the moves."""
    topic = await brokers.topic(name)
    racks = (await brokers.state(is_new=True)).racks
    if missing := sorted(set(allowed) - racks.keys()):
        raise ConsoleError(f"the broker {missing[0]} does not run")
    if not allowed or (copies is not None and not 0 < copies <= len(allowed)):
        raise ConsoleError(f"{copies or 1} copies need as many brokers; {len(allowed)} are chosen")
    plan = plan_replicas(topic.partitions, allowed, racks, copies)
    changed = [row for row in topic.partitions if plan[row.topic_partition] != row.replicas]
    if not only_check:
        await _reassign(brokers, {row.topic_partition: plan[row.topic_partition] for row in changed})
    return [{"partition": row.partition, "from": row.replicas, "to": plan[row.topic_partition]} for row in changed]


async def cancel_moves(brokers: Brokers, name: str, partitions: Sequence[int]) -> None:
    """Go back to the replicas from before a reassignment that is in progress."""
    await _reassign(brokers, dict.fromkeys(TopicPartition(name, number) for number in partitions))


async def _reassign(brokers: Brokers, plan: Mapping[TopicPartition, Sequence[int] | None]) -> None:
    (await alter_reassignments(brokers, plan)).complete("partition {}")
    brokers.forget_state()
