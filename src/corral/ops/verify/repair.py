"""Has the replicas that an operator names copied again. A comparison cannot tell which copy is the right one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from corral.kafka.admin.recopy import recopy_replica
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.ops.verify.results import Verdict

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition


class Recopy(NamedTuple):
    """A replica that the operator takes for wrong."""

    partition: TopicPartition
    broker: int


async def recopy_unequal(
    brokers: ClientProperties, wanted: Iterable[Recopy], partitions: Iterable[dict[str, Any]]
) -> list[dict[str, Any]]:
    """Begin the copies, and return the error of each. ``partitions`` are the results of a comparison, as JSON."""
    verdicts = {(row["topic"], row["partition"]): row["verdict"] for row in partitions}
    outcomes = []
    async with KafkaClient(brokers, "corral-verify", fail_fast=True) as client:
        for partition, broker in wanted:
            error = None
            if verdicts.get(partition, Verdict.EQUAL) == Verdict.EQUAL:
                reason = "its replicas are equal" if partition in verdicts else "it was not found"
                error = f"{partition} is not copied again: {reason}"
            else:
                try:
                    await recopy_replica(client, partition.topic, partition.partition, broker)
                except ClientError as failure:
                    error = str(failure)
            outcomes.append({**partition._asdict(), "broker": broker, "error": error})
    return outcomes
