"""Handles a large request as a series of small ones, in turns of the event loop, and joins their responses.

Authorization and handlers see only the small requests, so they need not take turns themselves. This works for requests
whose items are independent of each other.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from corral.kafka.protocol.chunks import check_response_size, encoding_us
from corral.kafka.protocol.codec import Encoded
from corral.kafka.protocol.messages import (
    configs,
    consumer_groups,
    data,
    groups,
    offsets,
    security,
    share_groups,
    share_state,
    streams_groups,
    topics,
    transactions,
)
from corral.kafka.protocol.schema import Message, Struct
from corral.system.turns import TURN_US, Turn, slices


class Split(NamedTuple):
    """How a kind of request is split."""

    items: Sequence[str]
    """The nested arrays of the request that lead to its items, outermost first."""
    results: Sequence[str]
    """The corresponding arrays of the response."""
    size: int
    """Items in one piece: about one turn of work."""


def _split(items: str, results: str, size: int) -> Split:
    return Split(items.split("."), results.split("."), size)


_PARTITIONS: Final = "topics.partitions"
_COMMITS: Final = _split(_PARTITIONS, _PARTITIONS, 500)
_DESCRIBED_GROUPS: Final = _split("group_ids", "groups", 4)
_SHARE_STATES: Final = _split(_PARTITIONS, "results.partitions", 200)

SPLITS: Final[Mapping[type[Message], Sequence[Split]]] = {
    configs.AlterClientQuotasRequest: [_split("entries", "entries", 50)],
    configs.DescribeConfigsRequest: [_split("resources", "results", 1)],
    consumer_groups.ConsumerGroupDescribeRequest: [_DESCRIBED_GROUPS],
    data.DeleteRecordsRequest: [_split(_PARTITIONS, _PARTITIONS, 100)],
    data.OffsetForLeaderEpochRequest: [_split(_PARTITIONS, _PARTITIONS, 500)],
    groups.DeleteGroupsRequest: [_split("groups_names", "results", 32)],
    groups.DescribeGroupsRequest: [_split("groups", "groups", 4)],
    groups.FindCoordinatorRequest: [_split("coordinator_keys", "coordinators", 20)],
    offsets.OffsetCommitRequest: [_COMMITS],
    offsets.OffsetFetchRequest: [
        _split("topics.partition_indexes", _PARTITIONS, 500),
        _split("groups.topics.partition_indexes", "groups.topics.partitions", 500),
    ],
    security.CreateAclsRequest: [_split("creations", "results", 200)],
    security.DeleteAclsRequest: [_split("filters", "filter_results", 1)],
    share_groups.AlterShareGroupOffsetsRequest: [_split(_PARTITIONS, "responses.partitions", 200)],
    share_groups.DeleteShareGroupOffsetsRequest: [_split("topics", "responses", 20)],
    share_groups.DescribeShareGroupOffsetsRequest: [
        _split("groups.topics.partitions", "groups.topics.partitions", 200)
    ],
    share_groups.ShareGroupDescribeRequest: [_DESCRIBED_GROUPS],
    share_state.DeleteShareGroupStateRequest: [_SHARE_STATES],
    share_state.InitializeShareGroupStateRequest: [_SHARE_STATES],
    share_state.ReadShareGroupStateRequest: [_SHARE_STATES],
    share_state.ReadShareGroupStateSummaryRequest: [_SHARE_STATES],
    share_state.WriteShareGroupStateRequest: [_SHARE_STATES],
    streams_groups.StreamsGroupDescribeRequest: [_DESCRIBED_GROUPS],
    topics.AlterPartitionReassignmentsRequest: [_split(_PARTITIONS, "responses.partitions", 1000)],
    topics.ElectLeadersRequest: [
        _split("topic_partitions.partitions", "replica_election_results.partition_result", 1000)
    ],
    topics.ListPartitionReassignmentsRequest: [_split("topics.partition_indexes", _PARTITIONS, 2000)],
    transactions.DescribeProducersRequest: [_split("topics.partition_indexes", _PARTITIONS, 100)],
    transactions.DescribeTransactionsRequest: [_split("transactional_ids", "transaction_states", 8)],
    transactions.TxnOffsetCommitRequest: [_COMMITS],
    transactions.WriteTxnMarkersRequest: [_split("markers.topics.partition_indexes", "markers.topics.partitions", 500)],
}
"""A request has several entries if its versions use different arrays."""

_DESCRIBING: Final = (
    consumer_groups.ConsumerGroupDescribeRequest,
    groups.DescribeGroupsRequest,
    groups.FindCoordinatorRequest,
)
"""Requests whose work grows with the size of their response."""
_PIECE_US: Final = 30


def find_split(message: Message) -> Split | None:
    """How a request has to be split; None if it is small or cannot be split."""
    for split in SPLITS.get(type(message), ()):
        elements = getattr(message, split.items[0])
        if elements and _count(elements, split.items[1:], split.size) > split.size:
            return split
    return None


def _count(elements: Sequence[Any], path: Sequence[str], size: int) -> int:
    """The items below some elements, or any number above ``size``. A null array asks for all, so it fills a piece."""
    if not path:
        return len(elements)
    count = 0
    for element in elements:
        inner = getattr(element, path[0])
        count += size if inner is None else max(_count(inner, path[1:], size), 1)
        if count > size:
            break
    return count


def _pieces(whole: Any, path: Sequence[str], size: int) -> Iterator[Any]:
    """Copies of a structure, each with at most ``size`` of its items."""
    values = {name: getattr(whole, name) for name in whole._fields}
    for some in _element_lists(values[path[0]], path[1:], size):
        values[path[0]] = some
        yield type(whole)(**values)


def _element_lists(elements: Sequence[Any], path: Sequence[str], size: int) -> Iterator[list[Any]]:
    if not path:
        yield from slices(elements, size)
        return
    some: list[Any] = []
    total = 0
    for element in elements:
        count = _count((element,), path, size)
        if some and total + count > size:
            yield some
            some, total = [], 0
        if count > size:
            yield from ([piece] for piece in _pieces(element, path, size))
        else:
            some.append(element)
            total += count
    if some:
        yield some


def _join(results: list[Any], more: list[Any], path: Sequence[str]) -> None:
    """Append results. A topic or group that was split becomes one element again.

    If one of its pieces has failed, it fails as a whole: a consumer would take a missing offset for none committed.
    """
    if path and results and more and _differ_only_in(results[-1], more[0], (path[0], "error_code", "error_message")):
        last, (first, *more) = results[-1], more
        code = getattr(last, "error_code", 0)
        if code == getattr(first, "error_code", 0):
            _join(getattr(last, path[0]), getattr(first, path[0]), path[1:])
        elif not code:
            results[-1] = first
    results += more


def _differ_only_in(one: Struct, other: Struct, fields: Sequence[str]) -> bool:
    return all(getattr(one, name) == getattr(other, name) for name in one._fields if name not in fields)


def _cost_us(piece: Message, results: list[Any]) -> int:
    """The cost of a piece, apart from encoding. It takes a whole turn unless the size of its results shows its work."""
    if isinstance(piece, configs.DescribeConfigsRequest):
        shows_work = not piece.resources[0].configuration_keys
    else:
        shows_work = isinstance(piece, _DESCRIBING)
    if not shows_work:
        return TURN_US
    for result in results:
        if result.error_code:  # authorization may have emptied a large result
            return TURN_US
    return _PIECE_US


async def handle_in_pieces(
    message: Message,
    version: int,
    split: Split,
    handle: Callable[[Message], Awaitable[Message]],
    now_ms: Callable[[], int],
) -> Message:
    """The response to a large request; ``handle`` returns the response to a piece. Raises LimitError."""
    begun_ms = now_ms()
    turn = Turn()
    encoded: list[Encoded] = []
    encoded_bytes = 0
    results: list[Struct] = []
    field, *inner = split.results
    for piece in _pieces(message, split.items, split.size):
        if "timeout_ms" in piece._fields:
            piece.timeout_ms = max(piece.timeout_ms - (now_ms() - begun_ms), 0)
        response = await handle(piece)
        if getattr(response, "error_code", 0):
            return response
        more, is_flexible = getattr(response, field), version in response.FLEXIBLE
        cost_us = _cost_us(piece, more)
        _join(results, more, inner)
        # Encoded results need a tenth of the memory. The last result stays if the next piece may continue it.
        complete, results = (results[:-1], results[-1:]) if inner else (results, [])
        if (small := Encoded.at_once(complete, version, is_flexible=is_flexible)) is not None:
            size = sum([len(each.data) for each in small])
            encoded += small
            encoded_bytes += size
            check_response_size(encoded_bytes)
            cost_us += encoding_us(size)
        else:
            for result in complete:
                encoded.append(await turn.run(Encoded.in_steps(result, version, is_flexible=is_flexible)))
                encoded_bytes += len(encoded[-1].data)
                check_response_size(encoded_bytes)
        await turn.spend(cost_us)
    setattr(response, field, [*encoded, *results])
    return response
