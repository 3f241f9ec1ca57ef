"""A request that is handled in pieces gets one consistent response, whatever changes between the pieces."""

import asyncio

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import offsets
from corral.kafka.server.requests.splitting import find_split, handle_in_pieces

LOADING, MOVED = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR


@pytest.mark.parametrize(
    ("codes", "expected"),
    [((LOADING, 0, 0), LOADING), ((0, 0, MOVED), MOVED), ((0, MOVED, LOADING), MOVED), ((0, MOVED, 0), MOVED)],
)
def test_a_group_fails_as_a_whole_if_its_coordinator_changes_between_pieces(codes, expected) -> None:
    def group(name, count):
        topic = offsets.OffsetFetchRequestTopics(name="t", partition_indexes=list(range(count)))
        return offsets.OffsetFetchRequestGroup(group_id=name, topics=[topic])

    request = offsets.OffsetFetchRequest(groups=[group("wide", 1500), group("other", 600)])
    remaining = iter(codes)

    async def handle(piece):
        (asked,) = piece.groups
        result = offsets.OffsetFetchResponseGroup(group_id=asked.group_id, error_code=next(remaining, 0))
        if not result.error_code:
            found = [
                offsets.OffsetFetchResponsePartitions(partition_index=at) for at in asked.topics[0].partition_indexes
            ]
            result.topics = [offsets.OffsetFetchResponseTopics(name="t", partitions=found)]
        return offsets.OffsetFetchResponse(groups=[result])

    joined = asyncio.run(handle_in_pieces(request, 8, find_split(request), handle, lambda: 0))
    wide, other = offsets.OffsetFetchResponse.decode(joined.encode(8), 8).groups
    assert (wide.group_id, wide.error_code, wide.topics) == ("wide", expected, [])
    assert (other.error_code, len(other.topics[0].partitions)) == (0, 600)
