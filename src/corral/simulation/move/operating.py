"""An operator who takes the steps of moves and restores in any order, also twice and backwards.

Applications work meanwhile. Either consumers get what they would get at the source, or a command has named the cause.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.topic_settings import COPIED_BY
from corral.move.cutover import Cutover
from corral.move.cutover_decisions import NotYetError
from corral.move.late_copies import LateCopies
from corral.move.promotion import promote_topics
from corral.move.refresh.model import RunOptions
from corral.ops.backup.archive import Archive, BackupError
from corral.ops.backup.plan import StoredPlan
from corral.ops.backup.restoring import TopicRestore
from corral.ops.backup.saving import Backup
from corral.registry.copying.checking import RegistryOptions
from corral.simulation.move.invariants import Invariant, number_of, require
from corral.simulation.move.runner import Runner
from corral.simulation.move.shop import (
    ORDERS,
    PARTITIONS,
    PRICES,
    SCHEMAS,
    TOPICS,
    Ledger,
    Reader,
    read_log,
    read_registry,
    register,
    schema_id_of,
    schema_text,
)
from corral.simulation.move.story import Story
from corral.simulation.move.terminal import RepeatError, Terminal
from corral.simulation.move.verifying import Snapshot, Verified, has_all, has_newest, verify
from corral.simulation.world.computer import EPOCH_MS

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record
    from corral.simulation.move.applications import Applications
    from corral.simulation.move.clusters import Clusters

_MOVE: Final = "move"
_PATTERNS: Final = (["*"], ["*"], [ORDERS, PRICES], [ORDERS, PRICES], [ORDERS], [PRICES])
_UNKNOWN_REGISTRY: Final = "has no schemas"
_COLLISION: Final = "would spoil the registry"


@dataclass(slots=True)
class _Direction:
    """The runs from one cluster to the other."""

    source: Applications
    target: Applications
    is_back: bool
    runner: Runner
    following: asyncio.Task[list[str]] | None = None
    topics: set[str] = field(default_factory=set)
    """All that runs were given."""
    choices: set[LateCopies] = field(default_factory=set)
    said: list[str] = field(default_factory=list)


class Operator(Story):
    """See the module."""

    def __init__(self, world: Clusters) -> None:
        super().__init__(world)
        old, new, rng = self.old, self.new, self.rng
        self._ledger = Ledger(rng)
        self._readers = [Reader(name, old) for name in ("billing", "shipping")]
        self._forth = _Direction(old, new, False, Runner(Terminal(world, "mover")))
        self._back = _Direction(new, old, True, Runner(Terminal(world, "mover-back")))
        self._producing = old
        self._registries = rng.choice(({}, {old: old, new: old}, {old: old, new: new}, {old: old, new: new}))
        """The cluster with the registry that the clients of each cluster use."""
        self._schemas: dict[tuple[Applications, str], tuple[int, str]] = {}
        """What the producers of each cluster and topic write with."""
        self._keeps_offsets = rng.random() < 0.3
        self._said = world.warnings.messages
        """All warnings and errors."""
        self._backups: list[dict[TopicPartition, list[int]]] = []
        self._restored: set[str] = set()

    async def play(self) -> None:
        """See the base class."""
        steps: dict[Callable[[], Awaitable[None]], int] = {
            self._write: 10,
            self._consume: 8,
            self._run_once: 8,
            self._follow: 2,
            self._stop: 2,
            self._cut_over: 9,
            self._promote: 2,
            self._move_producers: 2,
            self._write_elsewhere: self.rng.choice((0, 0, 3)),
            self._create_at_target: 1,
            self._change_schema: 2,
            self._back_up: 1,
            self._restore: 1,
            self._verify: 2,
        }
        await self._open_shop()
        named = {step.__name__.lstrip("_"): step for step in steps}
        scripted = [named[name] for name in self.scenario.script]
        for step in scripted or self.rng.choices(list(steps), list(steps.values()), k=self.scenario.steps):
            await step()
        await self._finish()

    def _tell(self, what: str) -> None:
        self.world.trace.tell("operator", what)

    def _now_ms(self) -> int:
        return EPOCH_MS + int(self.world.timeline.now * 1000)

    def _count(self, what: str) -> None:
        self.world.trace.counts[what] += 1

    def _name(self, cluster: Applications) -> str:
        return "old" if cluster is self.old else "new"

    # What the applications do.

    async def _open_shop(self) -> None:
        rng, registries = self.rng, {*self._registries.values()}
        for topic in (ORDERS, PRICES):
            await self.old.create_empty(topic, TOPICS[topic])
        for cluster in (self.old, self.new):
            if cluster in registries:
                await cluster.create_empty(SCHEMAS, TOPICS[SCHEMAS])
        for name in rng.choice(((), ("Refund",), ("Order",))) if self.new in registries else ():
            await register(self.new, "refunds-value", schema_text(name), self._now_ms())
        for _ in range(3):
            await self._write()
        for reader in self._readers:
            await reader.commit({each: 0 for each in PARTITIONS if each == PARTITIONS[0] or rng.random() < 0.7})
            await reader.consume(rng)
        for step in (self._create_at_target, self._back_up, self._restore):
            if rng.random() < 0.3:
                await step()

    async def _is_writable(self, cluster: Applications, partition: TopicPartition) -> bool:
        return await cluster.has(partition) and not (await cluster.settings(partition.topic)).get(COPIED_BY)

    async def _write(self, cluster: Applications | None = None) -> None:
        cluster = cluster or self._producing
        for partition in PARTITIONS:
            if self.rng.random() < 0.6 and await self._is_writable(cluster, partition):
                key = cluster, partition.topic
                if (
                    self._registries
                    and key not in self._schemas
                    and not await self._register(*key, ("Order", "Price")[key[1] == PRICES])
                ):
                    continue
                first = len(self._ledger.records)
                await self._ledger.write(cluster, partition, self._schemas.get(key))
                self._tell(f"{partition} at {self._name(cluster)} gets {first} to {len(self._ledger.records) - 1}")

    async def _register(self, cluster: Applications, topic: str, name: str) -> bool:
        """Returns False while a run may write to the registry's topic, which fences a real registry."""
        registry = self._registries[cluster]
        is_fenced = (self._back if registry is self.old else self._forth).following is not None
        if is_fenced or (await registry.settings(SCHEMAS)).get(COPIED_BY):
            return False
        text = schema_text(name)
        # As with the strategies that name a subject after the topic, and after the record.
        number = await register(registry, f"{topic}-value" if self.rng.random() < 0.8 else name, text, self._now_ms())
        self._schemas[cluster, topic] = number, text
        self._tell(f"{name} has id {number} at {self._name(registry)}")
        return True

    async def _change_schema(self) -> None:
        if self._registries:
            cluster, topic = self.rng.choice((self._producing, self.old, self.new)), self.rng.choice((ORDERS, PRICES))
            await self._register(cluster, topic, f"Changed{self.rng.randrange(3)}")

    async def _write_elsewhere(self) -> None:
        await self._write(self.new if self._producing is self.old else self.old)

    async def _move_producers(self) -> None:
        self._producing = self.new if self._producing is self.old else self.old
        self._tell(f"the producers move to {self._name(self._producing)}")
        await self._write()

    async def _create_at_target(self) -> None:
        topic = self.rng.choice((ORDERS, PRICES))
        self._tell(f"creates {topic} at new")
        await self.new.create_empty(topic, TOPICS[topic])
        if self.rng.random() < 0.7:
            await self._write(self.new)

    async def _consume(self) -> None:
        await self.rng.choice(self._readers).consume(self.rng)

    # Runs.

    def _draw_run(self) -> tuple[_Direction, RunOptions]:
        rng = self.rng
        is_back = rng.random() < (0.5 if self._producing is self.new else 0.1)
        direction = self._back if is_back else self._forth
        options = RunOptions(
            _MOVE,
            rng.choice(_PATTERNS),
            refresh_s=2.0,
            keeps_offsets=rng.random() < (0.7 if self._keeps_offsets and not is_back else 0.03),
            late_copies=rng.choice(
                [None] * 12 + [LateCopies.SKIP, LateCopies.SKIP, LateCopies.APPEND, LateCopies.STOP]
            ),
            # With a shared registry, the other cluster has none that the records could get their schemas from.
            registries=RegistryOptions(registers=self._registries.get(self.new) is self.new and rng.random() < 0.4),
        )
        direction.topics |= {*TOPICS} if options.patterns == ["*"] else {*options.patterns}
        direction.choices |= {options.late_copies} if options.late_copies else set()
        return direction, options

    async def _run(self, direction: _Direction, options: RunOptions) -> list[str]:
        """Returns the errors."""
        self._tell(
            f"runs to {self._name(direction.target)}: {options.patterns}, {options.keeps_offsets=},"
            f" {options.late_copies=}, {options.registries.registers=}"
        )
        try:
            errors = await direction.runner.run(options, back=direction.is_back)
        except CopyError as error:
            errors = [str(error)]
        self._said += errors
        direction.said += errors
        for line in errors:
            self._tell(f"error: {line}")
            require("the keys of" not in line, Invariant.NO_FALSE_ALARM, line)
        return errors

    async def _run_once(self) -> None:
        direction, options = self._draw_run()
        await self._stop(direction)
        await self._check_run(direction, replace(options, once=True))

    async def _follow(self) -> None:
        direction, options = self._draw_run()
        await self._stop(direction)
        direction.runner.is_following = True
        direction.following = asyncio.create_task(self._run(direction, options))
        await asyncio.sleep(self.rng.choice((0, 0.5, 3)))

    async def _stop(self, direction: _Direction | None = None) -> None:
        direction = direction or self.rng.choice((self._forth, self._back))
        if direction.following is not None:
            direction.runner.stop()
            await direction.following
            direction.following = None
            await self._check_newest(direction)

    async def _check_run(self, direction: _Direction, options: RunOptions) -> None:
        errors = await self._run(direction, options)
        await self._check_newest(direction)
        for line in errors:
            if "would replace" in line:
                self._count("late copy stopped")
                require(line.startswith(SCHEMAS) or await self._has_late(direction), Invariant.NO_FALSE_ALARM, line)
            if "use the schema" in line:
                self._count("schema refused")
        if errors or direction.runner.worker is None:
            return
        self._count("run completed")
        for partition in PARTITIONS:
            if partition.topic in direction.runner.worker.state.topics:
                await self._check_copied(direction, partition, direction.runner.worker.warnings)

    async def _check_copied(self, direction: _Direction, partition: TopicPartition, warnings: Sequence[str]) -> None:
        records, said = self._ledger.records, " ".join(line for line in warnings if line.startswith(f"{partition}:"))
        copy = [*map(number_of, await read_log(direction.target, partition))]
        lacking = [
            number
            for number, record in enumerate(records)
            if record.cluster is direction.source and record.partition == partition and number not in copy
        ]
        if "left out" in said:
            self._count("late copy skipped")
            lacking = [n for n in lacking if not any(m > n and records[m].key == records[n].key for m in copy)]
        require(not lacking, Invariant.ACCOUNTED, f"{partition} lacks {lacking}")
        is_once = partition.topic in self._restored or len({*copy}) == len(copy)
        require(is_once, Invariant.ONCE, f"{partition} has {copy}")
        newest = -1
        for number in copy if partition.topic == ORDERS else ():
            if records[number].cluster is direction.target:
                newest = max(newest, number)
            elif number < newest:
                self._count("late copy named")
                require("copies follow" in said, Invariant.ORDER, f"{partition} has {copy}")
                break

    async def _has_late(self, direction: _Direction) -> bool:
        """Whether the target has a record that is as new as one with the same key from the source."""
        records = self._ledger.records
        there = [*map(number_of, await read_log(direction.target, PARTITIONS[-1]))]
        here = [*map(number_of, await read_log(direction.source, PARTITIONS[-1]))]
        return any(n < m and records[n].key == records[m].key for n in here for m in there)

    async def _check_newest(self, direction: _Direction) -> None:
        if LateCopies.APPEND in direction.choices:
            return
        records, log = self._ledger.records, [*map(number_of, await read_log(direction.target, PARTITIONS[-1]))]
        for key, last in {records[number].key: number for number in log}.items():
            newest = max(number for number in log if records[number].key == key)
            # The source's last record of a key is on its way, and is all that counts.
            coming = max(
                (n for n, each in enumerate(records) if each[:3] == (direction.source, PARTITIONS[-1], key)), default=-1
            )
            is_deleted = records[newest].is_tombstone and any(
                records[n].is_tombstone for n in (last, max(last, coming))
            )
            is_right = last == newest or coming >= newest or is_deleted
            require(
                is_right,
                Invariant.NEWEST,
                f"{PRICES} at {self._name(direction.target)} has {log}: {last} wins over {newest}",
            )

    async def _promote(self) -> None:
        patterns = self.rng.choice(_PATTERNS)
        # The manual allows no run meanwhile, but a command cannot know that.
        if self.rng.random() < 0.7:
            await self._stop(self._forth)
        try:
            promoted = await self.terminal.run(
                f"move promote {patterns}", lambda old, new: promote_topics(old, new, _MOVE, patterns, force=False), 600
            )
        except CopyError as error:
            self._tell(f"error: {error}")
        else:
            if promoted:
                self._count("promoted")

    async def _verify(self) -> None:
        direction = self._back if self._back.topics and self.rng.random() < 0.4 else self._forth
        ours, theirs = await Snapshot.read(direction.source), await Snapshot.read(direction.target)

        async def run(old: CopyClient, new: CopyClient) -> Verified:
            source, target = (new, old) if direction.is_back else (old, new)
            return await verify(source, target, _MOVE, ours, theirs)

        verified = await self.terminal.run(f"move verify to {self._name(direction.target)}", run, 100)
        self._tell(f"the same: {', '.join(map(str, verified.same))}")
        if verified.different:
            self._count("verified as different")
        records, returning = self._ledger.records, (self._forth if direction.is_back else self._back).topics
        for partition in verified.same:
            self._count("verified as the same")
            log, copy = ours.numbers(partition), theirs.numbers(partition)
            if partition.topic == PRICES:
                may_overwrite = LateCopies.APPEND in direction.choices
                is_same = has_newest(log, copy, records, may_overwrite=may_overwrite)
            else:
                is_same = has_all(log, copy, needs_order=partition.topic not in returning)
            require(is_same, Invariant.VERIFIED, f"{partition} has {log} at the source, and {copy} at the target")
        said = " ".join([*verified.findings.errors.values(), *verified.findings.warnings])
        if self._registries and SCHEMAS not in verified.findings.errors:
            served = {row["id"]: row["schema"] for row in await read_registry(self._registries[direction.target])}
            for partition in (each for each in verified.same if each.topic not in said):
                self._check_schemas(direction, ours.logs[partition], served, Invariant.VERIFIED)

    # Groups.

    async def _cut_over(self) -> None:
        rng, reader = self.rng, self.rng.choice(self._readers)
        is_back, is_forced = (reader.cluster is self.new) == (rng.random() < 0.85), rng.random() < 0.2
        direction, first = self._back if is_back else self._forth, len(self._said)

        async def cut_over(old: CopyClient, new: CopyClient) -> None:
            cutover = Cutover(old, new, _MOVE, ["*"], back=is_back)
            await cutover.commit(*await cutover.prepare(reader.name, force=is_forced))

        before = await reader.unread(reader.cluster)
        try:
            title = f"move cutover {reader.name}{' --back' * is_back}{' --force' * is_forced}"
            await self.terminal.run(title, cut_over, 600)
        except (NotYetError, CopyError) as error:
            self._tell(f"error: {error}")
            self._count("cutover refused")
            return
        self._count("cutover")
        said = [line for line in self._said[first:] if reader.name in line]
        self._tell(f"{reader.name} has seen {sorted(reader.seen)}; warnings: {said}")
        has_moved, reader.cluster = reader.cluster is not direction.target, direction.target
        skips_late = LateCopies.SKIP in self._forth.choices | self._back.choices
        is_following = self._forth.following is not None or self._back.following is not None
        topics = {topic for (topic, _), (_, ahead) in before.items() if ahead is not None}
        for partition, (there, ahead) in (await reader.unread(direction.target)).items():
            here, wanted = before[partition]
            about = " ".join(line for line in said if str(partition) in line)
            what = f"{reader.name} had {wanted} of {here} to read in {partition}, and now has {ahead} of {there}"
            # A repeated command has changed nothing where the group has no offset.
            if partition.topic not in topics or (not has_moved and wanted is None and ahead is None):
                continue
            wanted = here - reader.seen - reader.given_up if wanted is None else wanted
            reader.repeating |= wanted & reader.seen
            # A run has named the stale values that it has left out.
            stale = there - here if skips_late and partition.topic == PRICES else set()
            if skipped := there - (ahead or set()) - reader.seen - reader.given_up - (here - wanted) - stale:
                self._count("skip named")
                require(
                    "skips" in about and (is_forced or ahead is None), Invariant.GROUP, f"{what}: it skips {skipped}"
                )
                reader.given_up |= skipped
            if repeated := ((ahead or set()) & reader.seen) - reader.repeating:
                reader.repeating |= repeated
                self._count("repeat named")
                require("again" in about, Invariant.GROUP, f"{what}: it repeats {repeated}")
            lacking = wanted - there - reader.seen
            if has_moved and lacking and not is_following and not (skips_late and partition.topic == PRICES):
                # A killed run counts as running for a while.
                is_named = any("lacks" in line or "no run has copied" in line for line in said)
                require(
                    is_named or (self.scenario.faults and not is_back), Invariant.GROUP, f"{what}: it lacks {lacking}"
                )

    # Backups.

    async def _back_up(self) -> None:
        folder = str(self.world.directory / f"backup-{len(self._backups)}")
        topics = self.rng.choice(((), (ORDERS, PRICES), (ORDERS,)))

        async def save(old: CopyClient, _: CopyClient) -> None:
            try:
                job = Backup(folder, old, None, topics)
                await job.begin(15)
                await job.save_records(lambda _: None)
                job.finish(lambda _: None)
            except BackupError as error:
                # A write of a killed attempt has arrived late.
                raise RepeatError(error) if "another backup command" in str(error) else error from None

        saved = {each: [*map(number_of, await read_log(self.old, each))] for each in PARTITIONS}
        await self.terminal.run(f"backup {topics}", save, 200)
        self._backups.append(saved)

    async def _restore(self) -> None:
        if not self._backups or self._forth.following is not None:
            return
        rng, number = self.rng, self.rng.randrange(len(self._backups))
        archive = Archive(str(self.world.directory / f"backup-{number}"))
        archive.open_finished()
        plan, leaves_out = (
            StoredPlan.read(archive, archive.names()).plan,
            rng.choice(((), (SCHEMAS,), (SCHEMAS, PRICES))),
        )
        topics = [topic for topic in plan.topics if topic.name not in leaves_out]
        registries = RegistryOptions(registers=self._registries.get(self.new) is self.new and rng.random() < 0.4)
        names, resumes = {topic.name for topic in topics}, rng.random() < 0.2

        has_begun = False

        async def restore(_: CopyClient, new: CopyClient) -> None:
            nonlocal resumes, has_begun
            job = TopicRestore(archive, new, topics, plan.groups, {}, registries)
            await job.prepare(resume=resumes)
            job.check(lambda _: None)
            await job.compare_schemas()
            self._said += job.warnings
            self._restored |= names
            resumes = has_begun = True
            await job.write(lambda _: None)

        try:
            await self.terminal.run(
                f"restore {number} {sorted(names)} {resumes=} {registries.registers=}", restore, 250
            )
        except (BackupError, CopyError) as error:
            self._tell(f"error: {error}")
            self._count("restore refused")
            self._said.append(str(error))
            if has_begun and SCHEMAS in names:
                self._forth.said.append(f"{SCHEMAS} may be restored only in part: {error}")
            advice = str(error).partition("delete")[0] if "delete" in str(error) else ""
            require(SCHEMAS not in advice, Invariant.REGISTRY, f"the operator is told: {error}")
            return
        self._count("restored")
        for partition, saved in self._backups[number].items():
            if partition.topic in names:
                copy = [*map(number_of, await read_log(self.new, partition))]
                require(copy[: len(saved)] == saved, Invariant.ACCOUNTED, f"{partition} has {copy}, not {saved}")
        if not self._forth.topics:
            await self._check_readable(self._forth)

    # The end.

    async def _finish(self) -> None:
        """Let both directions catch up, as the manual asks, and read everything with the consumers' registries."""
        for direction in (self._forth, self._back):
            await self._stop(direction)
        for direction in (self._forth, self._back):
            # One by one, because a move can have topics that keep offsets and others.
            for topic in sorted(direction.topics):
                if await direction.source.has(PARTITIONS[0]._replace(topic=topic)):
                    await self._check_run(direction, RunOptions(_MOVE, [topic], once=True))
            await self._check_readable(direction)
        await self._verify()

    async def _check_readable(self, direction: _Direction) -> None:
        if not self._registries:
            return
        await read_registry(direction.target)
        served = {row["id"]: row["schema"] for row in await read_registry(self._registries[direction.target])}
        if any(_COLLISION in line or line.startswith(SCHEMAS) for line in direction.said):
            self._count("registry refused")
            return
        for partition in PARTITIONS:
            if any(partition.topic in line and _UNKNOWN_REGISTRY in line for line in self._said):
                self._count("unknown registry named")
                continue
            self._check_schemas(direction, await read_log(direction.target, partition), served, Invariant.READABLE)

    def _check_schemas(
        self, direction: _Direction, log: Sequence[Record], served: Mapping[str | int, str | int], invariant: Invariant
    ) -> None:
        for record in log:
            number, written = number_of(record), self._ledger.records[number_of(record)]
            if written.schema is not None and written.cluster is direction.source:
                found = served.get(schema_id_of(record))
                require(found == written.schema, invariant, f"{number} is read as {found}, not {written.schema}")
