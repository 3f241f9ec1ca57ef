"""A short move of its own, during which the source deletes a topic for good."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.copying.errors import CopyError
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.refresh.model import RunOptions
from corral.simulation.move.applications import SETTINGS, STAMPED
from corral.simulation.move.invariants import Invariant, check_faithful, find_lacking, named_offsets, require
from corral.simulation.move.runner import Runner

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.records.batch import Record
    from corral.simulation.move.story import Story

_REFRESH_S: Final = 2.0
_NO_TOPIC: Final = "no topic of"


class Deletion:
    """``name`` is that of the move, and begins the names of its topics."""

    def __init__(self, story: Story, name: str) -> None:
        self._story = story
        self._rng = rng = story.world.rng(name)
        self._runner = Runner(story.terminal)
        self._deleted = TopicPartition(f"{name}-deleted", 0)
        self._kept = [TopicPartition(f"{name}-kept", 0)] if rng.random() < 0.7 else []
        self._options = RunOptions(
            name,
            [f"{name}-*"],
            once=True,
            refresh_s=_REFRESH_S,
            keeps_offsets=story.scenario.keeps_offsets,
            # A throttled run knows of records that it has not copied.
            bytes_per_s=rng.choice((None, 50)),
        )

    async def play(self) -> None:
        """Raises ViolationError."""
        story, old, deleted = self._story, self._story.old, self._deleted
        for topic, _ in (deleted, *self._kept):
            await old.create(topic, like=STAMPED)
        settings = await old.settings(deleted.topic)
        if self._rng.random() < 0.3:
            await self._run(self._options)
            await old.write([deleted])
        required = await self._rng.choice((self._delete_during_run_once, self._delete_while_following))()
        await self._check_deleted(required, await self._run(self._options))
        for partition in (deleted, *self._kept):
            if await story.new.has(partition):
                await story.check_settings(partition.topic, settings, SETTINGS[STAMPED])
        for partition in self._kept:
            copy = await story.new.read(partition)
            check_faithful(partition, old.logs[partition], copy)
            require(len(copy) == len(old.logs[partition]), Invariant.ACCOUNTED, f"{partition} has only {copy}")
            messages = await self._run(replace(self._options, accepts_losses=True))
            require(not messages, Invariant.NO_FALSE_ALARM, f"the loss is accepted, but: {messages}")

    async def _delete_during_run_once(self) -> list[Record]:
        """Returns the records that later runs must account for."""
        old, terminal = self._story.old, self._story.terminal
        running = asyncio.create_task(self._run(self._options))
        moments: list[asyncio.Future[Any]] = [running, terminal.after_steps(self._rng.randint(1, 500))]
        await asyncio.wait(moments, return_when=asyncio.FIRST_COMPLETED)
        await self._delete()
        await self._check_deleted(old.logs[self._deleted], await running)
        return old.logs[self._deleted]

    async def _delete_while_following(self) -> list[Record]:
        """Returns the records that later runs must account for."""
        old, rng, runner = self._story.old, self._rng, self._runner
        following = runner.follow(replace(self._options, once=False))
        for _ in range(rng.randint(1, 4)):
            await old.write([self._deleted, *self._kept])
            await asyncio.sleep(rng.choice((0, 0.3, _REFRESH_S)))
        seen_end = runner.worker.state.seen_ends.get(self._deleted, 0) if runner.worker else 0
        await self._delete()
        watcher = runner.worker
        await asyncio.sleep(rng.choice((0, 2 * _REFRESH_S)))
        runner.stop()
        await following
        log = old.logs[self._deleted]
        # No broker tells where a deleted topic ended. A run that sees it vanish goes by the end that it saw last.
        return log[:seen_end] if watcher and self._deleted.topic not in watcher.state.topics else log

    async def _delete(self) -> None:
        if self._rng.random() < 0.5:
            self._story.terminal.plan_fault(60)
        await self._story.old.delete(self._deleted.topic)

    async def _run(self, options: RunOptions) -> list[str]:
        try:
            messages = await self._runner.run(options)
        except CopyError as error:
            if self._kept or not str(error).startswith(_NO_TOPIC):
                raise
            return [_NO_TOPIC]
        for message in messages:
            require(message.startswith((self._deleted.topic, "to go on without")), Invariant.NO_FALSE_ALARM, message)
        return messages

    async def _check_deleted(self, required: Sequence[Record], messages: Sequence[str]) -> None:
        story, partition = self._story, self._deleted
        # Without a copy, the topic was deleted before the move began.
        if not await story.new.has(partition):
            return
        log, copy = story.old.logs[partition], await story.new.read(partition)
        check_faithful(partition, log, copy)
        lacking = {record.offset for record in find_lacking(required, copy, is_compacted=False)}
        if lacking and _NO_TOPIC not in messages:
            silent = sorted(lacking - named_offsets(partition, messages, end=len(log)))
            require(
                not silent, Invariant.ACCOUNTED, f"{partition} lacks the offsets {silent}; the tool said {messages}"
            )
            story.world.trace.counts["deleted topic named"] += 1
