"""A backup while the applications work, and its restore into the new cluster."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from corral.kafka.tiers.stores import StoreError
from corral.ops.backup.archive import COMPLETE, PLAN, Archive, BackupError
from corral.ops.backup.plan import StoredPlan
from corral.ops.backup.restoring import TopicRestore
from corral.ops.backup.saving import Backup
from corral.simulation.move.applications import READ, REPLACED
from corral.simulation.move.invariants import Invariant, ViolationError, number_of, require
from corral.simulation.move.story import Story
from corral.simulation.move.terminal import RepeatError

if TYPE_CHECKING:
    from pathlib import Path

    from corral.kafka.copying.client import CopyClient


class BackupAndRestore(Story):
    """See the module."""

    @property
    def _folder(self) -> Path:
        return self.world.directory / "backup"

    async def play(self) -> None:
        """See the base class."""
        old = self.old
        await self.fill()
        required = {partition: list(log) for partition, log in old.logs.items()}
        terminals = [self.terminal, self.other_terminal][: 1 + self.scenario.overlaps]
        saving = asyncio.gather(*(terminal.run("backup", self._save, 200) for terminal in terminals))
        for _ in range(self.scenario.rounds):
            has_begun = (self._folder / PLAN).exists()
            await self.disturb(has_begun=has_begun)
            if not has_begun and old.former_logs:
                # The plan may have any of the topics with this name, or none.
                required = {each: [] if each.topic == REPLACED else log for each, log in required.items()}
            await old.work()
            await asyncio.sleep(self.rng.expovariate(3))
        await old.end_transaction()
        said = await saving
        while (missing := await self.terminal.run("restore", self._restore, 250)) is None:
            for topic in self.topics:
                await self.new.delete(topic)
        require(all(each in (None, missing) for each in said), Invariant.ACCOUNTED, f"{said}, but then {missing}")
        for partition, records in required.items():
            # A restore must also be right for consumers with Java's defaults.
            await self.check_copy(partition, records, missing, committed=False)
        last = max(map(number_of, await self.new.read(READ)))
        for consumer in self.consumers:
            consumer.cluster = self.new
            await consumer.check([record for record in old.logs[READ] if number_of(record) <= last], may_repeat=False)

    async def _save(self, old: CopyClient, _: CopyClient) -> list[str] | None:
        """What the backup lacks. None: another attempt has finished it."""
        await asyncio.sleep(old.machine.chance.expovariate(10))
        try:
            job = Backup(str(self._folder), old, None, ())
            await job.begin(15)
            await job.save_records(lambda _: None)
            return job.finish(lambda _: None).missing
        except (BackupError, StoreError) as error:
            if (self._folder / COMPLETE).exists():
                return None
            if "another backup command" in str(error):
                raise RepeatError(error) from None
            raise

    async def _restore(self, _: CopyClient, new: CopyClient) -> list[str] | None:
        """What the restore lacks. None: a batch of a killed attempt has arrived late, and the topics must go."""
        try:
            archive = Archive(str(self._folder))
            archive.open_finished()
            plan = StoredPlan.read(archive, archive.names()).plan
            job = TopicRestore(archive, new, plan.topics, plan.groups, {})
            await job.prepare(resume=True)
            job.check(lambda _: None)
            refused = await job.write(lambda _: None)
        except (BackupError, StoreError) as error:
            if "another client writes" in str(error):
                self.world.trace.counts["restore begun again"] += 1
                return None
            raise ViolationError(f"{Invariant.RESTORABLE}: {error}") from None
        return [*(message for topic in job.topics for message in topic.contents.missing), *job.missing, *refused]
