"""Loop prevention: finds records that came from the target, so that a bidirectional move does not copy them back.

Each batch names its producer. A worker records the id of its producer at the target before it copies anything. So the
move in the other direction, which reads there, knows which batches are copies. The records themselves need no mark.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import NO_PRODUCER
from corral.move.checkpoints.topic import read_state, write_state

if TYPE_CHECKING:
    from corral.move.client import MoveClient

_PRODUCER: Final = "producer"


class LoopPrevention:
    """Knows the producers at the source that copy from the target."""

    def __init__(self, source: MoveClient, target_id: str | None) -> None:
        """``target_id`` is the id of the target's cluster."""
        self.producers: set[int] = set()
        self._source = source
        self._target_id = target_id
        self._known: set[int] = set()
        self._position = 0
        self._reading = asyncio.Lock()

    async def learn(self, producers: set[int]) -> None:
        """Look up producers that have not been seen before. Raises ClientError, MoveError."""
        if producers <= self._known:
            return
        async with self._reading:
            if producers <= self._known:
                return
            state, self._position = await read_state(self._source, self._position)
            for key, value in state.items():
                if key[0] == _PRODUCER and value["from"] == self._target_id:
                    self.producers.add(int(key[1]))
            self._known |= producers


async def record_producer(target: MoveClient, producer: int, source_id: str | None, move: str) -> None:
    """Say that a producer copies. Raises ClientError, MoveError."""
    await write_state(target, {(_PRODUCER, str(producer)): {"from": source_id, "move": move}})


async def record_copies(target: MoveClient, source_id: str | None, move: str) -> None:
    """Say that a move copies records with their offsets, which belong to no producer. Raises ClientError, MoveError."""
    await write_state(target, {(_PRODUCER, str(NO_PRODUCER), move): {"from": source_id, "move": move}})


async def moves_from(client: MoveClient, other_id: str | None, *, keeping_offsets: bool = False) -> set[str]:
    """The moves that have copied from another cluster to this one: all, or those that keep offsets.

    Raises ClientError, MoveError.
    """
    state, _ = await read_state(client)
    prefix = (_PRODUCER, str(NO_PRODUCER)) if keeping_offsets else (_PRODUCER,)
    return {value["move"] for key, value in state.items() if key[: len(prefix)] == prefix and value["from"] == other_id}
