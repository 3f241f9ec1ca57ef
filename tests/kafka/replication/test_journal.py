"""Records of coordinators that other replicas do not have yet."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.replication.journal import TopicJournal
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
