"""Records of coordinators that other replicas do not have yet."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.replication.journal import JournalLoader, TopicJournal
from corral.system.clock import Clock


def test_a_write_that_is_not_replicated_in_time_has_failed(monkeypatch) -> None:
    monkeypatch.setattr("corral.kafka.replication.journal._native", None)
    waiting: list[Any] = []
    replica = SimpleNamespace(
        is_leader=True,
        has_enough_replicas=True,
        log=SimpleNamespace(high_watermark=7),
        append=lambda *_: SimpleNamespace(last_offset=7),
        when_replicated=lambda offset, done: waiting.append((offset, done)),
    )
    replicas: Any = SimpleNamespace(find=lambda *_: replica)

    async def test() -> None:
        journal = TopicJournal("journal", replicas, Clock(), timeout_ms=1)
        failed: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        journal.append(0, [(b"key", b"value")], failed.set_result)
        assert await failed is ErrorCode.COORDINATOR_NOT_AVAILABLE
        offset, replicated = waiting.pop()
        assert offset == 8
        replicated(ErrorCode.NONE)  # too late, and must not be reported again

        journal = TopicJournal("journal", replicas, Clock(), timeout_ms=60_000)
        codes: list[ErrorCode] = []
        journal.append(0, [(b"key", b"value")], codes.append)
        waiting.pop()[1](ErrorCode.NONE)
        assert codes == [ErrorCode.NONE]

    asyncio.run(test())


def test_a_coordinator_serves_when_the_others_have_what_it_has_read() -> None:
    """A transaction lost its partitions: the next coordinator did not know what the one before had only read."""
    events: list[str] = []
    reader: Any = SimpleNamespace(
        start_loading=lambda *_: events.append("loading"), finish_loading=lambda *_: events.append("serving")
    )
    empty = SimpleNamespace(size=0)
    partition: Any = SimpleNamespace(
        topic="journal",
        index=0,
        leader_epoch=1,
        is_leader=True,
        has_enough_replicas=True,
        high_watermark=7,
        log=SimpleNamespace(start_offset=8, end_offset=8),
        read=lambda *_, **__: empty,
    )
    replicas: Any = SimpleNamespace(on_leadership=[])

    async def test() -> None:
        loop = asyncio.get_running_loop()
        JournalLoader("journal", replicas, reader, loop.call_soon, Clock())
        (lead,) = replicas.on_leadership
        lead(partition)
        assert events == ["loading"]
        partition.high_watermark = 8
        async with asyncio.timeout(60):
            while events != ["loading", "serving"]:
                await asyncio.sleep(0.001)
        # If too few replicas are in sync, that would never be.
        partition.high_watermark, partition.has_enough_replicas, partition.leader_epoch = 7, False, 4
        reader.unload = lambda _: events.append("unloaded")
        lead(partition)
        assert events[2:] == ["unloaded", "loading", "serving"]

    asyncio.run(test())
