"""Reads a range of offsets from several replicas side by side, and compares batch by batch."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from operator import attrgetter
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.protocol.primitives import ProtocolError
from corral.ops.verify.batches import decode_records
from corral.ops.verify.results import DifferenceError, NotComparableError, name_brokers

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable, Mapping, Sequence

    from corral.ops.verify.batches import Batch, Record
    from corral.ops.verify.replica import Replica

T = TypeVar("T")

_BASE_OFFSET: Final = attrgetter("base_offset")


async def all_of(awaitables: Iterable[Awaitable[T]]) -> list[T]:
    """As ``asyncio.gather``, but an error is raised only after all have ended."""
    results = []
    for result in await asyncio.gather(*awaitables, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results


async def windows(replicas: Sequence[Replica], offsets: range, *, committed: bool) -> AsyncIterator[list[list[Batch]]]:
    """Each replica's batches for one part of the range after the other. It holds one response of each at most."""
    positions = [max(offsets.start, replica.start) for replica in replicas]
    pending: list[list[Batch]] = [[] for _ in replicas]
    done = offsets.start

    async def fill(index: int) -> None:
        pending[index], positions[index] = await replicas[index].read(positions[index], committed=committed)

    while done < offsets.stop:
        await all_of(fill(index) for index, position in enumerate(positions) if position <= done)
        done = min(*positions, offsets.stop)
        cuts = [bisect_left(batches, done, key=_BASE_OFFSET) for batches in pending]
        window = [batches[:cut] for batches, cut in zip(pending, cuts, strict=True)]
        pending[:] = [batches[cut:] for batches, cut in zip(pending, cuts, strict=True)]
        yield window


class _MarkerCheck:
    """Checks one replica's list of aborted transactions against the markers in its log."""

    def __init__(self, broker: int) -> None:
        self._broker = broker
        self._open: dict[int, dict[bool, int]] = {}
        """By producer id, the first hidden and the first delivered offset of its transaction."""

    def add(self, batch: Batch) -> None:
        """Take a transactional batch. Raises DifferenceError."""
        if not batch.is_control:
            if not batch.is_empty:
                self._open.setdefault(batch.producer_id, {}).setdefault(batch.is_hidden, batch.base_offset)
        elif (offsets := self._open.pop(batch.producer_id, None)) and (commits := batch.commits) in offsets:
            assert commits is not None
            fault = "hides a committed" if commits else "delivers an aborted"
            reason = f"broker {self._broker} {fault} transaction, whose marker is at offset {batch.base_offset}"
            raise DifferenceError(offsets[commits], f"{reason}: its transaction index is wrong")


def _groups(values: Mapping[int, Hashable]) -> str:
    """The brokers, grouped by equal values."""
    groups: dict[Hashable, list[int]] = {}
    for broker, value in values.items():
        groups.setdefault(value, []).append(broker)
    return " and ".join(map(name_brokers, sorted(groups.values(), key=len)))


class Comparison:
    """Compares the windows of one range. It has no I/O. :meth:`add` raises DifferenceError and NotComparableError."""

    def __init__(
        self,
        brokers: Sequence[int],
        offsets: range,
        *,
        committed: bool,
        on_gap: Callable[[], bool],
        on_records: Callable[[list[Record], int], None] | None = None,
    ) -> None:
        """``on_gap`` is called when only some replicas have a record, and returns whether compaction may explain that.

        ``on_records`` gets the committed records, with a bit for each replica that has them.
        """
        self._brokers = brokers
        self._offsets = offsets
        self._on_gap = on_gap
        self._on_records = on_records
        self._markers = [_MarkerCheck(broker) for broker in brokers] if committed else []
        self._everyone = (1 << len(brokers)) - 1
        self._last_offset = -1

    def add(self, window: list[list[Batch]]) -> None:
        """Compare each replica's batches of the next part."""
        first = window[0]
        if all(batches == first for batches in window[1:]):
            for batch in first:
                self._add_equal(batch)
            return
        by_offset: dict[int, dict[int, Batch]] = {}
        for index, batches in enumerate(window):
            for batch in batches:
                by_offset.setdefault(batch.base_offset, {})[index] = batch
        for _, copies in sorted(by_offset.items()):
            distinct = list(copies.values())
            if distinct.count(distinct[0]) == len(window):
                self._add_equal(distinct[0])
            else:
                self._add_unequal(copies)

    def _add_equal(self, batch: Batch) -> None:
        if not batch.is_intact:
            raise DifferenceError(batch.base_offset, f"the batch has a wrong CRC on {name_brokers(self._brokers)}")
        self._last_offset = batch.last_offset
        if batch.is_transactional:
            for markers in self._markers:
                markers.add(batch)
        if self._on_records is not None and not batch.is_hidden and not batch.is_control:
            self._on_records(self._records(batch, self._brokers[0]), self._everyone)

    def _records(self, batch: Batch, broker: int) -> list[Record]:
        if batch.magic < 2:
            raise NotComparableError("the replicas are compacted differently, and have messages of Kafka before 0.11")
        try:
            records = decode_records(batch)
        except ProtocolError as error:
            raise DifferenceError(batch.base_offset, f"the batch is damaged on broker {broker}: {error}") from error
        if batch.base_offset < self._offsets.start:
            return [record for record in records if record[0] >= self._offsets.start]
        return records

    def _add_unequal(self, copies: Mapping[int, Batch]) -> None:
        """``copies`` has the batches with one base offset, by the index of their replica. Cleaners keep that offset."""
        batches = {self._brokers[index]: batch for index, batch in copies.items()}
        some = next(iter(copies.values()))
        offset = max(some.base_offset, self._offsets.start)
        if damaged := [broker for broker, batch in batches.items() if not batch.is_intact]:
            raise DifferenceError(offset, f"the batch has a wrong CRC on {name_brokers(damaged)}")
        if any(batch.magic < 2 for batch in copies.values()) and not self._on_gap():
            raise DifferenceError(
                offset, f"{_groups({each: batches.get(each) for each in self._brokers})} have other messages"
            )
        holders: dict[Batch, int] = {}
        for index, batch in copies.items():
            holders[batch] = holders.get(batch, 0) | 1 << index
        decoded = [
            (self._records(batch, self._brokers[mask.bit_length() - 1]), mask) for batch, mask in holders.items()
        ]
        runs = decoded if len(decoded) == 1 else self._merge(decoded)
        for records, mask in runs:
            if records and mask != self._everyone and not self._on_gap():
                have = [broker for index, broker in enumerate(self._brokers) if mask >> index & 1]
                lack = name_brokers(set(self._brokers) - set(have))
                raise DifferenceError(records[0][0], f"the record is missing on {lack}, and is on {name_brokers(have)}")
        filled = {broker: batch for broker, batch in batches.items() if not batch.is_empty}
        self._compare_headers(offset, filled, is_overlapping=some.base_offset <= self._last_offset)
        self._last_offset = max(batch.last_offset for batch in copies.values())
        for index, batch in copies.items() if self._markers else ():
            if batch.is_transactional:
                self._markers[index].add(batch)
        if self._on_records is not None and not any(batch.is_hidden or batch.is_control for batch in filled.values()):
            for records, mask in runs:
                self._on_records(records, mask)

    def _merge(self, decoded: list[tuple[list[Record], int]]) -> list[tuple[list[Record], int]]:
        """The records of several versions of a batch in order, as runs that the same replicas have."""
        merged: dict[int, tuple[Record, int]] = {}
        for records, mask in decoded:
            for record in records:
                known, others = merged.get(record[0]) or (record, 0)
                if known != record:
                    sides = {
                        broker: mask >> index & 1
                        for index, broker in enumerate(self._brokers)
                        if (mask | others) >> index & 1
                    }
                    raise DifferenceError(record[0], f"{_groups(sides)} have different records", known[1])
                merged[record[0]] = record, others | mask
        runs: list[tuple[list[Record], int]] = []
        for _, (record, mask) in sorted(merged.items()):
            if not runs or runs[-1][1] != mask:
                runs.append(([], mask))
            runs[-1][0].append(record)
        return runs

    def _compare_headers(self, offset: int, batches: Mapping[int, Batch], *, is_overlapping: bool) -> None:
        hiding = [broker for broker, batch in batches.items() if batch.is_hidden]
        if 0 < len(hiding) < len(batches):
            others = name_brokers(batches.keys() - set(hiding))
            raise DifferenceError(
                offset, f"the transaction is committed on {others}, and aborted on {name_brokers(hiding)}"
            )
        origins = {
            broker: (batch.last_offset, batch.leader_epoch, batch.producer_id, batch.is_transactional, batch.is_control)
            for broker, batch in batches.items()
        }
        if len(set(origins.values())) > 1:
            raise DifferenceError(offset, f"{_groups(origins)} have batches of different leaders or producers")
        if is_overlapping and batches:
            raise DifferenceError(offset, f"a batch begins here on {name_brokers(batches)}, and earlier on the others")
