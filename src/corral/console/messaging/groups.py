"""Groups of consumers: their members, what they have read, and how far they are behind."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError
from corral.kafka.admin import groups as admin
from corral.kafka.admin.group_offsets import fetch_group_offsets

if TYPE_CHECKING:
    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.group_offsets import GroupOffset
    from corral.kafka.admin.offsets import OffsetRange

SHARE: Final = admin.GroupType.SHARE


async def _list(brokers: Brokers) -> tuple[list[admin.Group], list[int]]:
    """All groups, and the brokers whose groups are missing."""
    listed, errors = (await admin.list_groups(brokers, retry_s=0)).split()
    return sorted((group for of_broker in listed.values() for group in of_broker), key=lambda g: g.name), sorted(errors)


def _show(group: admin.Group) -> dict[str, Any]:
    return {
        "name": group.name,
        "type": group.type,
        "state": group.state or "unknown",
        "protocol": group.protocol_type,
        "coordinator": group.coordinator,
    }


async def list_groups(brokers: Brokers) -> dict[str, Any]:
    """All groups with their type, state and coordinator, and the brokers that did not respond."""
    groups, silent = await _list(brokers)
    return {"groups": list(map(_show, groups)), "silent": silent}


async def _measure(brokers: Brokers, topic: str | None) -> list[tuple[admin.Group, int, int]]:
    """Each group whose committed offsets are known, with its partitions and lag in one topic or in all."""
    groups = [group for group in (await _list(brokers))[0] if group.type != SHARE]
    fetched, _ = (await fetch_group_offsets(brokers, groups, retry_s=0)).split()
    committed = {
        name: {partition: entry for partition, entry in offsets.items() if topic in (None, partition.topic)}
        for name, offsets in fetched.items()
    }
    ranges = await brokers.known_ranges({partition for offsets in committed.values() for partition in offsets})
    return [
        (group, len(offsets), sum(_lag(entry, ranges.get(partition)) or 0 for partition, entry in offsets.items()))
        for group in groups
        if (offsets := committed.get(group.name)) is not None
    ]


async def measure_groups(brokers: Brokers) -> dict[str, int]:
    """The number of records that each group has not read yet, of the partitions where it has committed an offset."""
    return {group.name: lag for group, _, lag in await _measure(brokers, None)}


async def groups_of_topic(brokers: Brokers, topic: str) -> list[dict[str, Any]]:
    """The groups that have committed offsets of a topic, with the number of its records that they have not read yet."""
    measured = await _measure(brokers, topic)
    return [{**_show(group), "partitions": partitions, "lag": lag} for group, partitions, lag in measured if partitions]


def _lag(entry: GroupOffset | None, bounds: OffsetRange | None) -> int | None:
    """The number of records that are still there and were not read."""
    if entry is None or entry.lag is not None:
        return None if entry is None else entry.lag
    return None if bounds is None else bounds.end - bounds.clamp(entry.offset)


async def find_group(brokers: Brokers, name: str) -> admin.GroupDescription:
    """A group with its members. Raises ConsoleError if there is none."""
    description = await admin.describe_group(brokers, name)
    if description is None:
        raise ConsoleError(f"there is no group {name}", HTTPStatus.NOT_FOUND)
    return description


async def describe_group(brokers: Brokers, name: str) -> dict[str, Any]:
    """A group with its members and partitions. Raises ConsoleError if there is none."""
    description = await find_group(brokers, name)
    group, owners = description.group, description.owners
    committed = (await fetch_group_offsets(brokers, [group])).complete("the offsets of {}")[name]
    partitions = sorted(committed.keys() | owners.keys())
    ranges = await brokers.known_ranges(partitions)
    rows = []
    for partition in partitions:
        entry, bounds = committed.get(partition), ranges.get(partition)
        first, end = bounds or (None, None)
        rows.append(
            {
                **partition._asdict(),
                "committed": None if entry is None else entry.offset,
                "first": first,
                "end": end,
                "lag": _lag(entry, bounds),
                "member": owners[partition][0].member_id if partition in owners and group.type != SHARE else None,
            }
        )
    members = [
        {
            "id": member.member_id,
            "instance": member.instance_id,
            "client": member.client_id,
            "host": member.host,
            "partitions": member.assignment,
        }
        for member in description.members
    ]
    return {
        "name": name,
        "type": group.type,
        "coordinator": group.coordinator,
        "state": group.state,
        "assignor": description.assignor,
        "members": members,
        "partitions": rows,
    }
