"""Checks a partition to which one idempotent producer has written the values 0, 1, 2 and so on."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

from corral.kafka.records.batch import BatchHeader


def epoch_starts(log: bytes) -> list[int]:
    """The first offset of each producer epoch in the batches of a log."""
    starts: dict[tuple[int, int], int] = {}
    rest = memoryview(log)
    while rest:
        header = BatchHeader.at(rest)
        starts.setdefault((header.producer_id, header.producer_epoch), header.base_offset)
        rest = rest[header.size :]
    return list(starts.values())


def delivery_faults(
    acknowledged: Mapping[int, int | None], records: Sequence[tuple[int, int]], new_epochs: Collection[int]
) -> list[str]:
    """``acknowledged`` has offsets by value, None if the client got none. ``records`` are offsets with values.

    Values may go back only where a producer epoch begins. librdkafka can bump its epoch while it does not know whether
    a batch was written (its issue 4953), and no broker can recognise the retry.
    """
    stored = {*records, *((None, value) for _, value in records)}
    faults = [
        f"value {value}, acknowledged at offset {offset}, is lost"
        for value, offset in acknowledged.items()
        if (offset, value) not in stored
    ]
    for (_, previous), (offset, value) in pairwise([(-1, -1), *records]):
        if value not in acknowledged:
            faults.append(f"value {value} at offset {offset} was never acknowledged")
        elif value != previous + 1 and not (value <= previous and offset in new_epochs):
            faults.append(f"value {value} at offset {offset} follows {previous}; producer epochs begin at {new_epochs}")
    return faults
