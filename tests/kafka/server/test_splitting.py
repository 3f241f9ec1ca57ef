"""A request that is handled in pieces gets one consistent response, whatever changes between the pieces."""

import asyncio
from copy import copy

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import configs, groups, offsets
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


def count_turns(request, version, response) -> int:
    """In how many iterations of the event loop the pieces of a request are handled."""
    iterations, used = [0], set()

    def tick():
        iterations[0] += 1
        asyncio.get_running_loop().call_soon(tick)

    async def handle(_):
        used.add(iterations[0])
        return copy(response)

    async def run():
        tick()
        await handle_in_pieces(request, version, find_split(request), handle, lambda: 0)

    asyncio.run(run())
    return len(used)


@pytest.mark.parametrize(
    ("members", "code", "turns"), [(1, 0, 1), (1000, 0, 10), (0, ErrorCode.TOPIC_AUTHORIZATION_FAILED, 10)]
)
def test_only_pieces_with_small_and_whole_results_share_a_turn(members, code, turns) -> None:
    group = groups.DescribedGroup(error_code=code, members=[groups.DescribedGroupMember()] * members)
    request = groups.DescribeGroupsRequest(groups=["g"] * 40)
    assert count_turns(request, 4, groups.DescribeGroupsResponse(groups=[group])) == turns


@pytest.mark.parametrize(("keys", "turns"), [(None, 1), (["broker.id"], 10)])
def test_configs_that_are_filtered_take_a_turn_each(keys, turns) -> None:
    request = configs.DescribeConfigsRequest(resources=[configs.DescribeConfigsResource(configuration_keys=keys)] * 10)
    assert count_turns(request, 4, configs.DescribeConfigsResponse(results=[configs.DescribeConfigsResult()])) == turns
