"""One task: from the topics to the files of a data set.

Records are added up in memory and stored together with the offsets after the last one. After a crash the next run
begins at these offsets, so each record counts exactly once.
"""

from __future__ import annotations

import logging
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import duckdb

from corral.system.clock import Clock
from corral.timeline import manifest as manifests
from corral.timeline import problems
from corral.timeline.engine import connect
from corral.timeline.errors import SpecificationError, TimelineError
from corral.timeline.rollup.missing import describe
from corral.timeline.rollup.roller import Counts, Roller
from corral.timeline.rollup.row_state import delete_unlisted
from corral.timeline.sketch_format import current_format, find_conflict
from corral.timeline.specification.short import reads_changes
from corral.timeline.storage import DataSet, checked_name
from corral.timeline.tasks.reader import Reader, Rebind
from corral.timeline.tasks.upkeep import choose_files, merge_files, remove_old

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path
    from threading import Event

    from confluent_kafka import Message

    from corral.kafka.admin.identity import Identity
    from corral.kafka.client.properties import ClientProperties
    from corral.timeline.columns import Column
    from corral.timeline.rollup.batch import Problem
    from corral.timeline.specification.model import Specification

log = logging.getLogger("corral.timeline")

MISSED: Final = "missedOffsets"
"""The counter of offsets that topics deleted before they were read."""
_BATCH_RECORDS: Final = 100_000
_BATCH_SKETCHES: Final = 25_000
"""Records in a batch, if the task has sketches: each record may need one of its own, which takes 16 kB."""
_BATCH_BYTES: Final = 32 << 20
_BATCH_S: Final = 1.0
_PENDING_ROWS: Final = 1_000_000
_PENDING_SKETCHES: Final = 50_000
"""Rows that wait in memory, if they have sketches, which are larger."""
_UPKEEP_S: Final = 30.0
_QUIET_MS: Final = 600_000
"""An interval of time is complete when it got no row for this long."""


class Limits(NamedTuple):
    """What a task may use."""

    memory: str = "1GB"
    """Of DuckDB; more goes to the disk."""
    threads: int | None = None
    commit_s: float = 10.0
    """How long records may wait until queries see them."""


class Task:
    """Keeps one data set. :meth:`run` is for a thread of its own."""

    def __init__(
        self,
        specification: Specification,
        properties: ClientProperties,
        home: Path,
        stopped: Event,
        *,
        follows: bool = True,
        limits: Limits | None = None,
        clock: Clock | None = None,
        rebind: Rebind | None = None,
    ) -> None:
        """Without ``follows`` it ends when everything is stored."""
        self.specification = specification
        self.counts = Counts()
        """Of this run, with what is not stored yet."""
        self.state = "PENDING"
        """One of Druid's words: PENDING, RUNNING, STOPPING, UNHEALTHY_TASKS."""
        self.lag = 0
        """Offsets between what was read and the ends of the topics."""
        self.missed = 0
        """Offsets that the topics deleted before this run read them."""
        self.warnings: list[str] = []
        """What the records say about mistakes in the specification."""
        self._properties = properties
        self._rebind = rebind
        self._identities: Mapping[str, Identity] = {}
        self._missed_stored = 0
        self._home = home
        self._stopped = stopped
        self._follows = follows
        self._limits = limits or Limits()
        self._clock = clock or Clock()
        self._new = Counts()
        self._failures: list[problems.Failure] = []
        self._begun: Mapping[str, Mapping[int, int]] = {}
        """The offsets at which the records begin that are not stored yet."""
        self._read_to: Mapping[str, Mapping[int, int]] = {}
        """The offsets after the last record that was added up."""
        self._written_ms: dict[int, int] = {}
        """When an interval of time, by its start, last got rows."""
        self._upkeep_s = time.monotonic()

    @property
    def name(self) -> str:
        """Of the data set."""
        return self.specification.name

    def check(self) -> None:
        """Raise SpecificationError if the specification cannot work, or does not fit the data set.

        Another task may keep the data set meanwhile.
        """
        name = self.specification.name
        try:
            stored = manifests.read(self._home / checked_name(name))
            self._check_data_set(stored)
            known = stored.columns
        except FileNotFoundError:
            known = ()
        except TimelineError as error:
            raise SpecificationError("dataSource", str(error)) from error
        with connect() as connection:
            try:
                # Expressions are translated when there are records, even if there are none.
                Roller(self.specification, connection, self._columns(known)).add([], self._clock.wall_ms())
            except duckdb.Error as error:
                raise SpecificationError(name, f"DuckDB says: {error}") from error

    def prepare(self) -> None:
        """Create the data set if it does not exist, so that queries know it from the start. Raises StorageError."""
        with self._open() as data_set:
            if data_set.manifest.specification != self.specification.given:
                # The missing fields were those of the former specification.
                report = data_set.manifest.report._replace(missing={})
                data_set.commit(specification=self.specification.given, report=report)

    def run(self) -> None:
        """Read and store until the end. Raises TimelineError, StorageError, KafkaException."""
        try:
            self._run()
        except duckdb.Error as error:
            self.state = "UNHEALTHY_TASKS"
            advice = "; give it more with --memory" if isinstance(error, duckdb.OutOfMemoryException) else ""
            raise TimelineError(f"{self.specification.name}: DuckDB says: {error}{advice}") from error
        except BaseException:
            self.state = "UNHEALTHY_TASKS"
            raise
        self.state = "STOPPING"

    def _run(self) -> None:
        with self._open() as data_set:
            spill = data_set.directory / "spill"
            shutil.rmtree(spill, ignore_errors=True)
            limits = self._limits
            with connect(memory=limits.memory, threads=limits.threads, temporary=spill) as connection:
                roller = Roller(self.specification, connection, self._columns(data_set.manifest.columns))
                stored = data_set.manifest
                roller.report = stored.report
                self._warn(describe(stored.report))
                if roller.row_state is not None:
                    roller.row_state.load(data_set.directory, stored.state_files)
                self._begun = stored.offsets
                reader = Reader(self.specification, self._properties, stored, self._stopped, self._rebind)
                try:
                    self._work(data_set, connection, roller, reader)
                finally:
                    reader.close()

    def _open(self) -> DataSet:
        given = self.specification
        if not (self._home / given.name / manifests.FILE).exists():
            return DataSet.create(self._home, given.name, given.columns(), given.given, clock=self._clock)
        self._check_data_set(manifests.read(self._home / given.name))
        return DataSet(self._home / given.name, clock=self._clock)

    def _check_data_set(self, stored: manifests.Manifest) -> None:
        """Raise TimelineError if new rows must not be added to the stored ones."""
        conflict = find_conflict(stored)
        if conflict is not None:
            raise TimelineError(conflict)
        if stored.segments and reads_changes(stored.specification) != self.specification.reads_changes:
            raise TimelineError(
                f"{stored.name} cannot mix events and change records: delete the data set, or give the new one a name"
            )

    def _columns(self, stored: Sequence[Column]) -> tuple[Column, ...]:
        """Those of the data set and of the specification, which may be newer."""
        columns = {column.name: column for column in stored}
        folded = {name.lower(): name for name in columns}
        for column in self.specification.columns():
            known = columns.get(folded.get(column.name.lower(), column.name))
            if known is not None and not _can_fill(column, known):
                kind = f"{known.merge or 'dimension'} of type {known.type}"
                raise SpecificationError(column.name, f"is a {kind} in the data set: give the new column another name")
            columns[column.name] = known or column
        return tuple(columns.values())

    def _work(self, data_set: DataSet, connection: duckdb.DuckDBPyConnection, roller: Roller, reader: Reader) -> None:
        given = self.specification
        has_sketches = any(measure.type in ("distinct", "quantiles") for measure in given.measures)
        rows_max = _PENDING_SKETCHES if has_sketches else _PENDING_ROWS
        self._read_to = reader.offsets()
        self._identities = dict(reader.identities)
        stored = data_set.manifest
        if stored.columns != roller.columns or not stored.offsets or stored.identities != self._identities:
            # The offsets at which the task begins are stored first: the topics' ends move on.
            self._store(data_set, connection, roller, reader)
        gather = partial(
            reader.gather,
            records=_BATCH_SKETCHES if has_sketches else _BATCH_RECORDS,
            size=_BATCH_BYTES,
            seconds=min(_BATCH_S, self._limits.commit_s),
            until_end=not self._follows,
        )
        stored_s = time.monotonic()
        self.state = "RUNNING"
        with ThreadPoolExecutor(1, "timeline-reader") as ahead:
            coming = ahead.submit(gather)
            while not self._stopped.is_set():
                gathered = coming.result()
                # The next records are read while DuckDB works on these.
                coming = ahead.submit(gather)
                if gathered.messages:
                    self._add(roller, gathered.messages)
                self._read_to = gathered.offsets
                self._identities = gathered.identities
                self.missed += gathered.missed
                self.lag = gathered.lag
                is_done = not self._follows and gathered.is_at_end
                now_s = time.monotonic()
                if self._new == Counts() and self.missed == self._missed_stored:
                    stored_s = now_s
                elif is_done or now_s - stored_s >= self._limits.commit_s or self._is_full(roller, rows_max):
                    self._store(data_set, connection, roller, reader)
                    stored_s = time.monotonic()
                if is_done or now_s - self._upkeep_s >= _UPKEEP_S:
                    self._keep_up(data_set, connection)
                if is_done:
                    return
        self._store(data_set, connection, roller, reader)

    @staticmethod
    def _is_full(roller: Roller, rows_max: int) -> bool:
        """Whether many rows are pending, also after those were merged that belong together."""
        if roller.pending <= rows_max:
            return False
        roller.merge_pending()
        return roller.pending > rows_max // 2

    def _add(self, roller: Roller, messages: Sequence[Message]) -> None:
        now_ms = self._clock.wall_ms()
        rolled = roller.add(messages, now_ms)
        self._new = self._new.plus(rolled.counts)
        self.counts = self.counts.plus(rolled.counts)
        self._failures += [self._failure(messages[each.message], each, now_ms) for each in rolled.problems]
        del self._failures[: -self.specification.errors_kept]
        limit = self.specification.errors_max
        if limit is not None and self.counts.unparseable > limit:
            raise TimelineError(
                f"{self.counts.unparseable} records cannot be read, the last one: {rolled.problems[-1].reason}"
            )

    @staticmethod
    def _failure(message: Message, problem: Problem, now_ms: int) -> problems.Failure:
        return problems.Failure(
            now_ms,
            message.topic() or "",
            message.partition() or 0,
            message.offset() or 0,
            problem.reason,
            problem.is_stored,
            problems.shown(message.value()),
        )

    def _store(self, data_set: DataSet, connection: duckdb.DuckDBPyConnection, roller: Roller, reader: Reader) -> None:
        """Make everything that was read part of the data set."""
        given = self.specification
        roller.merge_pending()
        written = data_set.write(connection, "pending", unit=given.unit, columns=roller.columns)
        known = data_set.manifest.counters
        if self._failures:
            # Before the offsets change, so that no reason is lost. After a crash some are there twice, and shown once.
            problems.keep(data_set.directory, self._failures, given.errors_kept)
            self._failures.clear()
        new = self._new._asdict() | {MISSED: self.missed - self._missed_stored}
        stored = data_set.manifest
        # A topic that is bound to another log now keeps no offset of the former one.
        kept = {topic: offsets for topic, offsets in stored.offsets.items() if topic not in self._read_to}
        data_set.commit(
            add=written,
            before=self._begun,
            offsets=kept | dict(self._read_to),
            identities=self._identities,
            report=roller.report,
            state_files=() if roller.row_state is None else roller.row_state.checkpoint(data_set.directory),
            sketch_format=current_format(),
            counters={name: known.get(name, 0) + count for name, count in new.items()},
            columns=roller.columns,
            specification=given.given,
        )
        delete_unlisted(data_set.directory, data_set.manifest.state_files)
        self._begun = self._read_to
        self._missed_stored = self.missed
        self._warn(describe(roller.report))
        roller.clear()
        self._new = Counts()
        for segment in written:
            self._written_ms[segment.start_ms] = self._clock.wall_ms()
        reader.show_progress(self._read_to)

    def _warn(self, warnings: list[str]) -> None:
        """Log each warning once. A task that does not follow ends soon, and its caller shows them."""
        for warning in warnings:
            if self._follows and warning not in self.warnings:
                log.warning("%s: %s", self.name, warning)
        self.warnings = warnings

    def _keep_up(self, data_set: DataSet, connection: duckdb.DuckDBPyConnection) -> None:
        """Merge files, and remove what is too old."""
        self._upkeep_s = time.monotonic()
        now_ms = self._clock.wall_ms()
        remove_old(data_set, self.specification, now_ms)
        segments = data_set.manifest.segments
        quiet = {
            segment.start_ms
            for segment in segments
            if (not self._follows and segment.end_ms <= now_ms)
            or now_ms - self._written_ms.get(segment.start_ms, 0) > _QUIET_MS
        }
        for group in choose_files(segments, quiet):
            if self._stopped.is_set():
                break
            merge_files(data_set, connection, group, self.specification)
        data_set.delete_replaced()
        self._written_ms = {start: at for start, at in self._written_ms.items() if now_ms - at <= _QUIET_MS}


def _can_fill(wanted: Column, stored: Column) -> bool:
    """Whether a column of the specification can continue a stored one. An auto dimension continues any dimension."""
    return (wanted.name, wanted.merge) == (stored.name, stored.merge) and (wanted.is_auto or wanted.type is stored.type)
