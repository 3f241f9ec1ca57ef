"""Finds the move in the opposite direction, if there is one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.move.checkpoints.topic import SLOTS, fetch_progress
from corral.move.client import MoveClient, with_client
from corral.move.copy.loop_prevention import moves_from

if TYPE_CHECKING:
    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.checkpoints.ranges import OffsetMap


async def fetch_copied_ends(client: MoveClient, other_id: str | None) -> dict[TopicPartition, int]:
    """Where the records of this cluster begin that are not copies, in topics that were copied with their offsets.

    Raises ClientError, MoveError.
    """
    ends = {}
    for name in sorted(await moves_from(client, other_id, keeping_offsets=True)):
        for partition, known in (await fetch_progress(client, name, range(SLOTS), settled=True)).items():
            ends[partition] = known.target_end
    return ends


def read_opposite(
    source: ClientProperties, target: ClientProperties, *, settled: bool = False
) -> dict[TopicPartition, OffsetMap]:
    """What was copied from the target to the source. For ``settled`` see :func:`fetch_progress`.

    Raises ClientError, MoveError.
    """

    async def read(here: MoveClient) -> dict[TopicPartition, OffsetMap]:
        async with MoveClient(target) as there:
            other_id = (await there.metadata()).cluster_id
        maps: dict[TopicPartition, OffsetMap] = {}
        for name in sorted(await moves_from(here, other_id)):
            maps |= await fetch_progress(here, name, range(SLOTS), settled=settled)
        return maps

    return with_client(source, read)
