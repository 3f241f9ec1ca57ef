"""Producer ids that are unique in the cluster: brokers take them from ZooKeeper in blocks of a thousand."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from corral.client import BadVersionError, Client, ClientClosedError, ConnectionLoss, KeeperError
from corral.kafka.metadata.znodes import PRODUCER_ID_BLOCK, ProducerIdBlock, ZnodeDataError

log: Final = logging.getLogger(__name__)

BLOCK_SIZE: Final = 1000
_REMAINING_MIN: Final = BLOCK_SIZE // 10
"""The next block is taken before the current one is used up, so that no producer waits for it."""
_SKIPPED: Final = 1_000_000
"""Ids that are skipped after a foreign one: its cluster gave out higher ones, which other logs may contain."""
_PLAUSIBLE: Final = 2**62
"""No cluster counts this far. A client can write any id, and must not be able to use up the range."""


def highest_id(producer_ids: Iterable[int]) -> int:
    """The highest of the ids that a cluster can have given out; -1 if there is none."""
    return max((producer_id for producer_id in producer_ids if producer_id < _PLAUSIBLE), default=-1)


async def take_block(zookeeper: Client, broker_id: int, used_id: int = -1) -> ProducerIdBlock:
    """Reserve a block for a broker, above ``used_id``. Raises KeeperError, ZnodeDataError.

    ``used_id`` is the highest id in the broker's logs. The znode is behind it if the logs come from another cluster, or
    the znode from a backup. A new producer with an old id would have its batches dropped as duplicates.
    """
    while True:
        found = await zookeeper.get(PRODUCER_ID_BLOCK)
        first = ProducerIdBlock.decode(found.data).last + 1 if found.data else 0
        if first <= used_id:
            log.warning("the logs contain producer id %d, which this cluster never gave out: it is skipped", used_id)
            first = used_id + _SKIPPED
        block = ProducerIdBlock(broker_id, first, first + BLOCK_SIZE - 1)
        try:
            await zookeeper.set(PRODUCER_ID_BLOCK, block.encode(), version=found.stat.version)
        except (BadVersionError, ConnectionLoss):
            # Another broker was faster, or the answer was lost: then a block remains unused, which does no harm.
            continue
        return block


class ProducerIds:
    """Gives out producer ids one by one."""

    def __init__(self, zookeeper: Client, broker_id: int, used_id: int = -1) -> None:
        """For ``used_id`` see :func:`take_block`."""
        self._used_id = used_id
        self._zookeeper = zookeeper
        self._broker_id = broker_id
        self._free: deque[range] = deque()
        self._waiting: deque[Callable[[int | None], None]] = deque()
        self._reading: asyncio.Task[None] | None = None

    def take(self, done: Callable[[int | None], None]) -> None:
        """Call ``done`` with an id that was never used, at once if possible; with None if ZooKeeper is not reached."""
        self._waiting.append(done)
        self._serve()
        self.stock_up()

    def stock_up(self) -> None:
        """Take the next block if few ids are left. After a start, producers can then begin without ZooKeeper."""
        if self._reading is None and sum(map(len, self._free)) < _REMAINING_MIN:
            self._reading = asyncio.get_running_loop().create_task(self._read())

    def close(self) -> None:
        """Stop taking a block."""
        if self._reading is not None:
            self._reading.cancel()

    def _serve(self) -> None:
        while self._free and self._waiting:
            ids = self._free[0]
            if len(ids) > 1:
                self._free[0] = ids[1:]
            else:
                self._free.popleft()
            self._waiting.popleft()(ids[0])

    async def _read(self) -> None:
        try:
            while self._waiting or not self._free:
                block = await take_block(self._zookeeper, self._broker_id, self._used_id)
                self._free.append(range(block.first, block.last + 1))
                self._serve()
        except (KeeperError, ZnodeDataError, ClientClosedError) as error:
            log.warning("cannot get producer ids: %s", error)
            while self._waiting:
                self._waiting.popleft()(None)
        finally:
            self._reading = None
