"""Numbers the starts of each broker, and remembers with which log directories it has last registered.

A directory cannot tell that it is an old copy, so the record is in the coordination service. The broker epoch would
not do as the number: it changes with each session, and goes back when the znodes move to another ensemble.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import BadVersionError, ConnectionLoss, NoNodeError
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


async def advance_counter(zookeeper: Client, broker_id: int, known: int) -> int | None:
    """Take the next number; None if the counter has gone back below ``known``. Raises KeeperError, ZnodeDataError."""
    path = f"{generation_path(broker_id)}/counter"
    await zookeeper.sync(path)
    try:
        counter = await zookeeper.get(path)
    except NoNodeError:
        return None
    number = Generation.decode(path, counter.data).number
    if number < known:
        return None
    await zookeeper.set(path, Generation(number + 1).encode(), version=counter.stat.version)
    return number + 1


async def disown_if_restored(zookeeper: Client, broker_id: int, stored: int) -> bool:
    """If the counter has gone back below ``stored``, record a generation that no directory has, and return True.

    Raises ZnodeDataError, SessionExpired.
    """
    path = generation_path(broker_id)
    counter_path = f"{path}/counter"
    await zookeeper.ensure(counter_path)
    while True:
        try:
            await zookeeper.sync(counter_path)
            if Generation.decode(counter_path, (await zookeeper.get(counter_path)).data).number >= stored:
                return False
            # The counter comes last, so that an interrupted start finds the same.
            for each in (path, counter_path):
                await zookeeper.set(each, Generation(stored + 1).encode())
        except ConnectionLoss:
            await zookeeper.connected()
        else:
            return True
