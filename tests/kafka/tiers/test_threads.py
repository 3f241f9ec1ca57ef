"""The threads for calls to the store."""

import asyncio
import weakref

from corral.kafka.tiers.threads import Threads
from corral.system.host import Machine
from tests.support.waiting import until


async def test_an_idle_thread_does_not_keep_its_last_result():
    threads = Threads(Machine(), asyncio.get_running_loop(), "reads", 1)
    try:
        result = weakref.ref(await threads.run(set))
        await until(lambda: result() is None)
    finally:
        threads.stop()
