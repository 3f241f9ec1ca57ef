"""What must be true of a copy, and the comparison with the model. This has no I/O."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record


class Invariant(StrEnum):
    """A violation begins with one of these names."""

    ONCE = "Once"
    FAITHFUL = "Faithful"
    ACCOUNTED = "Accounted"
    NO_FALSE_ALARM = "NoFalseAlarm"
    GROUP = "Group"
    WARNED = "Warned"
    RESTORABLE = "Restorable"
    NEWEST = "Newest"
    ORDER = "Order"
    READABLE = "Readable"
    REGISTRY = "Registry"
    VERIFIED = "Verified"


DESCRIPTIONS: Final = {
    Invariant.ONCE: "No record is committed twice in a cluster.",
    Invariant.FAITHFUL: "A copy has only committed records of one log, unchanged and in order, and the same settings.",
    Invariant.ACCOUNTED: "Each record is in the copy, compacted away, or named as missing.",
    Invariant.NO_FALSE_ALARM: "A command fails for good only because of something that was deleted.",
    Invariant.GROUP: "A group that changes its cluster skips no record, and with read_committed repeats none.",
    Invariant.WARNED: "A cutover warns if a consumer with read_uncommitted will get aborted copies.",
    Invariant.RESTORABLE: "A finished backup can be restored, whatever other attempts still write.",
    Invariant.NEWEST: "In a compacted topic no copy replaces a newer value, unless the operator has chosen that.",
    Invariant.ORDER: "A run names each partition in which a copy follows a newer record of another writer.",
    Invariant.READABLE: "Consumers read a copy with the schema of its original, or a command has said why not.",
    Invariant.REGISTRY: "No command gives a registry two schemas for one id, or two ids for one version.",
    Invariant.VERIFIED: "Where verify finds no difference, consumers get the source's records and schemas.",
}


class ViolationError(Exception):
    """An invariant does not hold."""


def require(holds: object, invariant: Invariant, what: str) -> None:
    """Raise ViolationError unless something holds."""
    if not holds:
        raise ViolationError(f"{invariant}: {what}")


def number_of(record: Record) -> int:
    """Each record of a simulation has its own number in a header, because tombstones have no value."""
    return int(record.headers[0][1] or b"")


def named_offsets(partition: TopicPartition, messages: Iterable[str], *, end: int = 0) -> set[int]:
    """The offsets that a user reads as missing in a command's messages. ``end`` is where the log ended."""
    matches = (re.match(rf"{partition}: .*offsets? (\d+) (?:to (\d+)|on)", message) for message in messages)
    return {offset for match in matches if match for offset in range(int(match[1]), int(match[2] or end - 1) + 1)}


def check_faithful(partition: TopicPartition, log: Sequence[Record], copy: Sequence[Record]) -> None:
    """The copy has some of the log's records, each once and in order."""
    originals = {number_of(record): record._replace(offset=0) for record in log}
    numbers = [number_of(record) for record in copy]
    require(len({*numbers}) == len(numbers), Invariant.ONCE, f"{partition} has {numbers}")
    for number, record in zip(numbers, copy, strict=True):
        original = originals.get(number)
        require(record._replace(offset=0) == original, Invariant.FAITHFUL, f"{partition} has {record}, not {original}")
    require(numbers == sorted(numbers), Invariant.FAITHFUL, f"{partition} has the order {numbers}")


def find_lacking(required: Iterable[Record], copy: Sequence[Record], *, is_compacted: bool) -> list[Record]:
    """The records that a copy has neither itself, nor replaced by a later one with the same key."""
    numbers = {number_of(record) for record in copy}
    newest = {record.key: number_of(record) for record in copy} if is_compacted else {}
    return [each for each in required if number_of(each) not in numbers and newest.get(each.key, -1) < number_of(each)]
