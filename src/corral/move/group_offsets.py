"""Reads and writes the offsets and settings of groups of every kind.

librdkafka does not list streams groups (KIP-1071) and share groups (KIP-932), so this uses the protocol directly.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    IncrementalAlterConfigsAlterableConfig,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource,
    IncrementalAlterConfigsResponse,
)
from corral.kafka.protocol.messages.groups import (
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
)
from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchResponse,
)
from corral.kafka.protocol.messages.share_groups import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
)
from corral.move.endpoints import MoveError
from corral.move.links import GROUP, PASSING, LinkError, Links, Place, say, with_links

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from corral.move.endpoints import Endpoint

__all__ = ["CLASSIC", "SHARE", "Group", "commit", "read_groups"]

CLASSIC: Final = "classic"
SHARE: Final = "share"
_OFFSETS_TOPIC: Final = "__consumer_offsets"
_WITHOUT_MEMBERS: Final = ("empty", "dead")
_GROUP_RESOURCE: Final = 32
_OF_THE_GROUP: Final = 8
"""Kafka's number for settings that were given to a group."""
_RETRIABLE: Final = PASSING | {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.REQUEST_TIMED_OUT}
"""A coordinator may not know a new topic yet."""

log = logging.getLogger("corral.move")


@dataclass(frozen=True, slots=True)
class Group:
    """A group, with its offsets in the chosen topics."""

    name: str
    kind: str
    """classic, consumer, streams or share."""
    offsets: Mapping[tuple[str, int], int]
    """Committed offsets; the start offsets of a share group."""
    metadata: Mapping[tuple[str, int], str] = field(default_factory=dict)
    """What consumers have committed together with an offset."""
    settings: Mapping[str, str] = field(default_factory=dict)
    has_members: bool = False
    others: frozenset[str] = frozenset()
    """Further topics with offsets."""


def _check(codes: Iterable[int], action: str, links: Links) -> None:
    """Raise LinkError or MoveError if a response has an error."""
    errors = set(codes) - {0}
    if errors & {ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.NON_EMPTY_GROUP}:
        raise MoveError(f"cannot {action}: it has members at {links.address}; stop its consumers first")
    if errors:
        lasting = errors - _RETRIABLE
        raise (MoveError if lasting else LinkError)(
            f"cannot {action} at {links.address}: {say(min(lasting or errors))}"
        )


def read_groups(endpoint: Endpoint, topics: Iterable[str], only: Collection[str] = ()) -> dict[str, Group]:
    """The groups that have offsets of these topics: all, or only some. Raises LinkError, MoveError."""
    wanted = frozenset(topics)

    async def read(links: Links) -> dict[str, Group]:
        groups = {}
        for coordinator in await _coordinators(links, only):
            response = await links.ask(coordinator, ListGroupsRequest(), ListGroupsResponse)
            _check([response.error_code], "list the groups", links)
            for listed in response.groups:
                if not only or listed.group_id in only:
                    groups[listed.group_id] = await _read_group(links, coordinator, listed, wanted)
        return {name: group for name, group in sorted(groups.items()) if group is not None}

    return with_links(endpoint, read)


async def _coordinators(links: Links, only: Collection[str]) -> set[Place]:
    """The brokers that together know the groups. Raises LinkError if some groups have no coordinator now."""
    metadata = await links.metadata([_OFFSETS_TOPIC])
    brokers = {broker.node_id: Place(broker.host, broker.port) for broker in metadata.brokers}
    if brokers and all(partition.leader_id in brokers for partition in metadata.topics[0].partitions):
        return set(brokers.values())
    if not only:
        raise LinkError(f"some groups at {links.address} have no coordinator: a broker is down")
    return {await links.coordinator(GROUP, name) for name in only}


async def _read_group(links: Links, coordinator: Place, listed: ListedGroup, topics: frozenset[str]) -> Group | None:
    """None if the group has no offsets of these topics."""
    name, kind = listed.group_id, listed.group_type.lower() or CLASSIC
    # First the members, then the offsets: a consumer commits before it leaves.
    state = listed.group_state
    if not state:
        described = await links.ask(coordinator, DescribeGroupsRequest(groups=[name]), DescribeGroupsResponse)
        _check([described.groups[0].error_code], f"describe the group {name}", links)
        state = described.groups[0].group_state
    read = _read_start_offsets if kind == SHARE else _read_committed_offsets
    stored = await read(links, coordinator, name)
    chosen = {place: value for place, value in stored.items() if place[0] in topics}
    if not chosen:
        return None
    return Group(
        name,
        kind,
        {place: offset for place, (offset, _) in chosen.items()},
        {place: metadata for place, (_, metadata) in chosen.items() if metadata},
        {} if kind == CLASSIC else await _read_settings(links, coordinator, name),
        state.lower() not in _WITHOUT_MEMBERS,
        frozenset(topic for topic, _ in stored) - topics,
    )


async def _read_committed_offsets(
    links: Links, coordinator: Place, name: str
) -> dict[tuple[str, int], tuple[int, str | None]]:
    response = await links.ask(coordinator, OffsetFetchRequest(group_id=name, topics=None), OffsetFetchResponse)
    rows = [(topic.name, partition) for topic in response.topics for partition in topic.partitions]
    _check([response.error_code, *(row.error_code for _, row in rows)], f"read the offsets of {name}", links)
    return {
        (topic, row.partition_index): (row.committed_offset, row.metadata)
        for topic, row in rows
        if row.committed_offset >= 0
    }


async def _read_start_offsets(
    links: Links, coordinator: Place, name: str
) -> dict[tuple[str, int], tuple[int, str | None]]:
    request = DescribeShareGroupOffsetsRequest(
        groups=[DescribeShareGroupOffsetsRequestGroup(group_id=name, topics=None)]
    )
    group = (await links.ask(coordinator, request, DescribeShareGroupOffsetsResponse)).groups[0]
    rows = [(topic.topic_name, partition) for topic in group.topics for partition in topic.partitions]
    _check([group.error_code, *(row.error_code for _, row in rows)], f"read the offsets of {name}", links)
    return {(topic, row.partition_index): (row.start_offset, None) for topic, row in rows if row.start_offset >= 0}


async def _read_settings(links: Links, coordinator: Place, name: str) -> dict[str, str]:
    resource = DescribeConfigsResource(resource_type=_GROUP_RESOURCE, resource_name=name, configuration_keys=None)
    response = await links.ask(coordinator, DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse)
    result = response.results[0]
    if result.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED:
        log.warning("the settings of the group %s are left out: this user lacks the ACL DescribeConfigs", name)
    elif result.error_code != ErrorCode.INVALID_REQUEST:  # Before Kafka 4.0 groups have no settings.
        _check([result.error_code], f"read the settings of {name}", links)
    return {entry.name: entry.value or "" for entry in result.configs if entry.config_source == _OF_THE_GROUP}


def commit(endpoint: Endpoint, group: Group, offsets: Mapping[tuple[str, int], int]) -> None:
    """Store offsets for a group without members, with their metadata and the group's settings.

    A consumer or streams group gets its kind when its first member joins. Raises LinkError, MoveError.
    """

    async def store(links: Links) -> None:
        coordinator = await links.coordinator(GROUP, group.name)
        write = _write_start_offsets if group.kind == SHARE else _write_committed_offsets
        _check(await write(links, coordinator, group, offsets), f"store the offsets of {group.name}", links)
        if group.settings:
            await _write_settings(links, coordinator, group)

    with_links(endpoint, store)


async def _write_committed_offsets(
    links: Links, coordinator: Place, group: Group, offsets: Mapping[tuple[str, int], int]
) -> list[int]:
    topics: dict[str, OffsetCommitRequestTopic] = {}
    for place, offset in offsets.items():
        topics.setdefault(place[0], OffsetCommitRequestTopic(name=place[0])).partitions.append(
            OffsetCommitRequestPartition(
                partition_index=place[1], committed_offset=offset, committed_metadata=group.metadata.get(place, "")
            )
        )
    request = OffsetCommitRequest(group_id=group.name, topics=list(topics.values()))
    response = await links.ask(coordinator, request, OffsetCommitResponse)
    return [partition.error_code for topic in response.topics for partition in topic.partitions]


async def _write_start_offsets(
    links: Links, coordinator: Place, group: Group, offsets: Mapping[tuple[str, int], int]
) -> list[int]:
    if (await links.connect(coordinator)).version(AlterShareGroupOffsetsRequest) < 0:
        raise MoveError(f"cannot store the offsets of {group.name}: {links.address} has no share groups")
    topics: dict[str, AlterShareGroupOffsetsRequestTopic] = {}
    for (topic, partition), offset in offsets.items():
        topics.setdefault(topic, AlterShareGroupOffsetsRequestTopic(topic_name=topic)).partitions.append(
            AlterShareGroupOffsetsRequestPartition(partition_index=partition, start_offset=offset)
        )
    request = AlterShareGroupOffsetsRequest(group_id=group.name, topics=list(topics.values()))
    response = await links.ask(coordinator, request, AlterShareGroupOffsetsResponse)
    return [response.error_code, *(row.error_code for topic in response.responses for row in topic.partitions)]


async def _write_settings(links: Links, coordinator: Place, group: Group) -> None:
    configs = [IncrementalAlterConfigsAlterableConfig(name=key, value=value) for key, value in group.settings.items()]
    resource = IncrementalAlterConfigsResource(resource_type=_GROUP_RESOURCE, resource_name=group.name, configs=configs)
    request = IncrementalAlterConfigsRequest(resources=[resource])
    result = (await links.ask(coordinator, request, IncrementalAlterConfigsResponse)).responses[0]
    if result.error_code:
        # The group can work without them, and a cluster with other limits would refuse them for ever.
        reason = say(result.error_code, result.error_message)
        log.warning("%s refuses the settings %s of the group %s: %s", links.address, group.settings, group.name, reason)
