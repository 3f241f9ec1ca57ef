"""A move as the manual describes it: run, cutover, promote, and perhaps the way back."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from corral.move.cutover import Cutover
from corral.move.cutover_decisions import NotYetError
from corral.move.promotion import promote_topics
from corral.move.refresh.model import RunOptions
from corral.simulation.move.applications import COMPACTED, EXPIRING, ORDERS, READ, REPLACED, TRIMMED
from corral.simulation.move.deleting import Deletion
from corral.simulation.move.invariants import Invariant, check_faithful, find_lacking, number_of, require
from corral.simulation.move.runner import Runner
from corral.simulation.move.story import Story

if TYPE_CHECKING:
    from corral.kafka.copying.client import CopyClient
    from corral.simulation.move.applications import Consumer
    from corral.simulation.move.clusters import Clusters

_MOVE: Final = "move"


class Move(Story):
    """See the module."""

    def __init__(self, world: Clusters) -> None:
        super().__init__(world)
        self._runner = Runner(self.terminal)
        self._has_begun = False
        self._returned_early: set[str] = set()
        """The groups that were warned that a later move back repeats records."""

    async def play(self) -> None:
        """See the base class."""
        if self.scenario.rounds:
            await self._move()
        for number in range(self.scenario.deletions):
            await Deletion(self, f"short{number}").play()

    async def _move(self) -> None:
        old, scenario = self.old, self.scenario
        await self.fill()
        options = RunOptions(_MOVE, ["*"], refresh_s=2.0, keeps_offsets=scenario.keeps_offsets)
        messages = await self._copy(options, back=False)
        for partition in old.partitions:
            copy = await self.check_copy(partition, old.logs[partition], messages)
            if scenario.keeps_offsets and partition.topic != REPLACED:
                is_same = all(record in old.logs[partition] for record in copy)
                require(is_same, Invariant.FAITHFUL, f"{partition} has other offsets")
        await self._move_groups(back=False)
        # The way back is for topics that lose nothing, and whose timestamps the old cluster takes.
        lasting = [topic for topic in self.topics if topic in (ORDERS, COMPACTED)]
        if scenario.keeps_offsets:
            await self.terminal.run(
                "move promote", lambda source, target: promote_topics(source, target, _MOVE, lasting, force=False), 600
            )
        if scenario.moves_back:
            await self._move_back(RunOptions(_MOVE, lasting, refresh_s=2.0))
        for consumer in self.consumers:
            has_aborted = scenario.faults and (scenario.moves_back or not scenario.keeps_offsets)
            may_repeat = (has_aborted and not consumer.reads_committed) or consumer.group in self._returned_early
            await consumer.check(old.logs[READ] + self.new.logs[READ], may_repeat=may_repeat)

    async def _move_back(self, options: RunOptions) -> None:
        old, new = self.old, self.new
        new.partitions = [partition for partition in old.partitions if partition.topic in options.patterns]
        await self._copy(options, back=True)
        await self._move_groups(back=True)
        # What has come back must not go to the new cluster again.
        await self._run(replace(options, once=True), back=False)
        for partition in new.partitions:
            log = old.logs[partition] + new.logs[partition]
            for cluster in (old, new):
                copy = await cluster.read(partition)
                check_faithful(partition, log, copy)
                lacking = [*map(number_of, find_lacking(log, copy, is_compacted=partition.topic == COMPACTED))]
                require(not lacking, Invariant.ACCOUNTED, f"after the move back, {partition} lacks {lacking}")

    async def _copy(self, options: RunOptions, *, back: bool) -> list[str]:
        """Follow while the applications work, then copy the rest. Returns the errors of the last run."""
        rng, source = self.rng, self.new if back else self.old
        following = self._runner.follow(options, back=back)
        for _ in range(self.scenario.rounds):
            await asyncio.sleep(rng.expovariate(2))
            if rng.random() < 0.4:
                self.terminal.plan_fault(120)
            await source.work()
            if not back:
                self._has_begun |= self._runner.worker is not None and self._runner.worker.state.is_started
                await self.disturb(has_begun=self._has_begun)
            consumer = rng.choice(self.consumers)
            await consumer.consume(rng.randint(1, 6))
            if consumer.cluster is source and rng.random() < 0.15:
                await self._cut_over(consumer, back=back)
        await source.end_transaction()
        self._runner.stop()
        await following
        return await self._run(replace(options, once=True), back=back)

    async def _run(self, options: RunOptions, *, back: bool) -> list[str]:
        messages = await self._runner.run(options, back=back)
        for message in messages:
            is_explained = message.startswith((TRIMMED, EXPIRING, "to go on without"))
            is_explained |= message.startswith(REPLACED) and bool(self.old.former_logs)
            require(is_explained, Invariant.NO_FALSE_ALARM, message)
        return messages

    async def _move_groups(self, *, back: bool) -> None:
        for consumer in self.consumers:
            if consumer.cluster is (self.new if back else self.old):
                refusal = await self._cut_over(consumer, back=back)
                require(not refusal, Invariant.NO_FALSE_ALARM, f"everything is copied, but: {refusal}")

    async def _cut_over(self, consumer: Consumer, *, back: bool) -> str:
        """Move a group. Returns why it cannot move yet; empty if it has moved."""
        entered = self.old if back else self.new
        before = await entered.read(READ, committed=False) if await entered.has(READ) else []

        async def cut_over(old: CopyClient, new: CopyClient) -> tuple[int, list[str]]:
            cutover = Cutover(old, new, _MOVE, ["*"], back=back)
            group, steps = await cutover.prepare(consumer.group, force=False)
            if steps[0].is_ahead:
                self._returned_early.add(consumer.group)
            await cutover.commit(group, steps)
            return steps[0].after, await cutover.warnings(group, steps)

        try:
            title = f"move cutover {consumer.group}{' --back' if back else ''}"
            offset, warnings = await self.other_terminal.run(title, cut_over, 600)
        except NotYetError as error:
            return str(error)
        consumer.cluster = entered
        ahead = [number_of(record) for record in before if record.offset >= offset]
        if len({*ahead}) < len(ahead):
            self.world.trace.counts["aborted copies ahead of a group"] += 1
            is_warned = any("aborted copies ahead" in warning for warning in warnings)
            require(is_warned, Invariant.WARNED, f"with read_uncommitted, {consumer.group} gets {ahead}")
        return ""
