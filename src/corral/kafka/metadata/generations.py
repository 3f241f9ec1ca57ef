"""Numbers the starts of each broker, and remembers with which log directories it has last registered.

A directory cannot tell that it is an old copy, so the record is in the coordination service. The broker epoch would
not do as the number: it changes with each session, and goes back when the znodes move to another ensemble.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import BadVersionError, ConnectionLoss
from corral.kafka.metadata.znodes import Generation, generation_path

if TYPE_CHECKING:
    from corral.client import Client


async def begin_generation(zookeeper: Client, broker_id: int, stored: int) -> tuple[int, Generation]:
    """Take a number above ``stored`` that no start of this broker has had. Also returns the last registered generation.

    Raises ZnodeDataError, SessionExpired.
    """
    path = generation_path(broker_id)
    counter_path = f"{path}/counter"
    await zookeeper.ensure(counter_path)
    while True:
        try:
            counter = await zookeeper.get(counter_path)
            number = max(Generation.decode(counter_path, counter.data).number, stored) + 1
            await zookeeper.set(counter_path, Generation(number).encode(), version=counter.stat.version)
            # After the write, this server has applied all that earlier processes have written.
            return number, Generation.decode(path, (await zookeeper.get(path)).data)
        except (BadVersionError, ConnectionLoss):
            await zookeeper.connected()
