"""What a copier writes into the progress topic, so that a copy of many months needs little space there.

Each transaction has to be noted, because the offsets of both sides drift apart with it. But a note takes up many
transactions: it is written again with each, and compaction removes the older versions. Notes about records that both
clusters have deleted are deleted, too.
"""

from __future__ import annotations

import json
from collections import defaultdict, deque
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.move.checkpoints.topic import entry, entry_key

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.kafka.protocol.partitions import PartitionKey
    from corral.move.checkpoints.ranges import Stretch

_NOTE_STRETCHES: Final = 100


class _Note(NamedTuple):
    """Where the records begin that a note is about."""

    source: int
    target: int


class Ledger:
    """The notes of one slot. After a failed transaction, a new one is made from what was committed."""

    def __init__(self, move: str, entries: Mapping[bytes, bytes]) -> None:
        """``entries`` are the newest ones of the slot."""
        self._move = move
        self._notes: defaultdict[PartitionKey, deque[_Note]] = defaultdict(deque)
        self._open: dict[PartitionKey, list[Sequence[Stretch]]] = {}
        """The transactions in the newest note of each partition."""
        self._deleted: list[bytes] = []
        for key, value in entries.items():
            name, topic, partition, first = json.loads(key)
            if name == move and value and first >= 0:
                target = json.loads(value)[1][0][1]
                self._notes[topic, partition].append(_Note(first, target))

    def add(
        self, copied: Mapping[PartitionKey, Sequence[Stretch]], positions: Mapping[PartitionKey, int]
    ) -> list[tuple[bytes, bytes | None]]:
        """Keys and values that belong to a transaction. ``positions`` say until where each partition was copied."""
        entries: list[tuple[bytes, bytes | None]] = [(key, None) for key in self._deleted]
        self._deleted = []
        for place, position in positions.items():
            stretches = copied.get(place)
            transactions: list[Sequence[Stretch]] = []
            if stretches:
                transactions = self._open.get(place, [])
                if not transactions or sum(map(len, transactions)) + len(stretches) > _NOTE_STRETCHES:
                    transactions = self._open[place] = []
                    self._notes[place].append(_Note(stretches[0].source, stretches[0].target))
                transactions.append(stretches)
            entries.append(entry(self._move, *place, transactions, position))
        return entries

    @property
    def places(self) -> list[PartitionKey]:
        """Partitions with notes that can be deleted some day."""
        return [place for place, notes in self._notes.items() if len(notes) > 1]

    def forget(self, source: Mapping[PartitionKey, int], target: Mapping[PartitionKey, int]) -> None:
        """Delete notes with the next transaction, given the first offsets that each side still has."""
        for place in source.keys() & target.keys():
            notes = self._notes[place]
            # The next one tells that nothing is left between them either.
            while len(notes) > 1 and notes[1].source <= source[place] and notes[1].target <= target[place]:
                self._deleted.append(entry_key(self._move, *place, notes.popleft().source))
