"""All logs of a broker, in one or more directories."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.kafka.log.checkpoints import (
    PARTITION_METADATA,
    TopicPartition,
    encode_topic_id,
    read_topic_id,
)
from corral.kafka.log.cleaner import Cleaner
from corral.kafka.log.config import LONG_MAX, LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.directory import DELETE, FUTURE, STRAY, LogDirectory, future_of, marked_name, partition_of
from corral.kafka.log.files import OpenFiles
from corral.kafka.log.loading import LastStop
from corral.kafka.log.moves import Moves
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.retention import retain
from corral.kafka.log.schedule import Schedule, Steps
from corral.kafka.log.settings import ManagerSettings
from corral.kafka.log.trash import Trash
from corral.system.errors import DiskError, StorageError, as_storage_error
from corral.system.filesystem import replace_file
from corral.system.host import Machine
from corral.system.repeated_warnings import Complaints

if TYPE_CHECKING:
    import asyncio

    from corral.system.workers import Worker

log = logging.getLogger(__name__)

_PROGRESS_MS: Final = 5_000
"""Between two messages about a long recovery."""
_CHECK_MS: Final = 1_000
"""How exactly ``flush.ms``, ``file.delete.delay.ms`` and the rate of moves are kept."""


class LogManager:
    """Call :meth:`open` first, which may run in a thread, then :meth:`start` on the event loop.

    ``config_of`` gives the settings of a topic. ``on_failure`` is called once for a directory whose disk has failed,
    with the partitions that were in it; the other directories are still served.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        *,
        config_of: Callable[[str], LogConfig] | None = None,
        on_failure: Callable[[Path, list[TopicPartition]], None] | None = None,
        settings: ManagerSettings | None = None,
        machine: Machine | None = None,
    ) -> None:
        self.settings = settings or ManagerSettings()
        self._machine = machine or Machine()
        self._filesystem = self._machine.filesystem
        self._complaints = Complaints(self._machine.clock, log, logging.ERROR)
        self.directories = [LogDirectory(path, self._filesystem) for path in paths]
        self.cordoned: frozenset[Path] = frozenset()
        """Directories that get no new logs (``cordoned.log.dirs``, KIP-1066). The logs that they have stay."""
        self._config_of = config_of
        self._on_failure = on_failure
        self._context = LogContext(
            filesystem=self._filesystem,
            files=OpenFiles(self.settings.max_open_files),
            random=self._machine.chance,
            producer_expiration_ms=self.settings.producer_id_expiration_ms,
            failed=self.log_failed,
        )
        self._logs: dict[TopicPartition, PartitionLog] = {}
        self._trash = Trash(self._filesystem, self._machine.clock)
        self._flushing: dict[PartitionLog, bool] = {}
        """Logs that are being synced. True: more was written meanwhile that has to be synced, too."""
        self.on_flushed: Callable[[PartitionLog], None] | None = None
        """Called when more of a log may be acknowledged because it is on the disk now."""
        self.on_shortened: Callable[[PartitionLog], None] | None = None
        """Called when retention has removed records from the beginning of a log."""
        self.moves = Moves(self, self._trash, self._machine)
        self._unfinished_moves: list[tuple[TopicPartition, LogDirectory]] = []
        self._wanted_directories: dict[TopicPartition, LogDirectory] = {}
        """For partitions that this broker does not have yet."""
        self._schedule = Schedule()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._workers: dict[LogDirectory, Worker] = {}
        self._cleaner: Cleaner | None = None

    # Start and stop

    def open(self, broker_id: int, cluster_id: str) -> None:
        """Open all directories and their logs. It takes long after a crash.

        A directory that cannot be used is left out, as long as there is another one. Raises StorageError.
        """
        usable = 0
        error: StorageError | None = None
        for directory in self.directories:
            try:
                directory.open(broker_id, cluster_id)
                self._load_logs(directory)
                usable += 1
            except (DiskError, OSError) as failed:
                directory.failure = error = as_storage_error(failed, directory.path)
                log.error("%s; the log directory %s is not used", error, directory.path)  # noqa: TRY400
                self._forget_logs(directory)
            except StorageError:
                self._close_directories()
                raise
        if not usable:
            self._close_directories()
            raise error or StorageError("there is no log directory", Path())

    def _load_logs(self, directory: LogDirectory) -> None:
        clock = self._machine.clock
        names = []
        for path in directory.path.iterdir():
            if path.name.endswith((DELETE, FUTURE)):
                self._trash.add([path])
                moving = future_of(path.name)
                if moving is not None:
                    self._unfinished_moves.append((moving, directory))
            elif path.name.endswith(STRAY):
                self._trash.add([path], LogConfig().file_delete_delay_ms)
            elif (partition := partition_of(path.name)) is not None and path.is_dir():
                names.append((partition, path))
        checked = opened_count = 0
        told_ms = clock.monotonic_ms()

        def progress(size: int) -> None:
            nonlocal checked, told_ms
            checked += size
            if clock.monotonic_ms() - told_ms >= _PROGRESS_MS:
                told_ms = clock.monotonic_ms()
                log.info(
                    "Recovering %s: %d of %d logs opened, %d MB checked",
                    directory.path,
                    opened_count,
                    len(names),
                    checked // 1_000_000,
                )

        for partition, path in names:
            other = self._logs.get(partition)
            last_stop = directory.last_stop(partition)
            try:
                opened = self._open_log(directory, partition, path, last_stop, progress)
            except DiskError:
                raise
            except StorageError as error:
                # One damaged log must not stop the others. Requests for its partition get an error.
                log.error("Cannot open the log of %s-%d: %s", *partition, error)  # noqa: TRY400 - the message says it
                continue
            directory.restore(partition, opened)
            if other is not None:
                self._choose(partition, other, opened)
            opened_count += 1
            progress(0)
        if names:
            log.info("%s: %d logs are open", directory.path, len(names))

    def _choose(self, key: TopicPartition, first: PartitionLog, second: PartitionLog) -> None:
        """Keep one of two logs: the broker has ended while the log was moved from one directory to another."""
        older, newer = sorted((first, second), key=lambda each: (each.leader_epochs.latest or 0, each.end_offset))
        aside = self._set_aside(key, older, STRAY)
        self._logs[key] = newer
        log.warning(
            "%s-%d: there were two logs, because the broker has ended while one was moved. The one up to offset %d in "
            "%s is used. The other one, up to offset %d, is %s until the next start",
            *key,
            newer.end_offset,
            newer.directory,
            older.end_offset,
            aside,
        )

    def _open_log(
        self,
        directory: LogDirectory,
        partition: TopicPartition,
        path: Path,
        last_stop: LastStop,
        progress: Callable[[int], None] | None = None,
    ) -> PartitionLog:
        opened = PartitionLog.open(
            path,
            self._config_of(partition[0]) if self._config_of is not None else None,
            now_ms=self._machine.clock.wall_ms(),
            context=self._context,
            last_stop=last_stop,
            progress=progress,
        )
        self._logs[partition] = directory.logs[partition] = opened
        return opened

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        """Begin with the work in the background."""
        self._loop = self.moves.loop = loop
        for directory in self.directories:
            if directory.failure is None:
                self._workers[directory] = self._machine.worker(f"logs in {directory.path.name}", loop)
        self._cleaner = Cleaner(self, self._machine.worker("compaction", loop), self._machine.clock)
        self._context.flush_soon = self._flush_soon
        self._context.discard = self._trash.add
        settings = self.settings
        now_ms = self._machine.clock.monotonic_ms()
        later_ms = now_ms + settings.log_initial_task_delay_ms
        high_watermarks_ms = settings.replica_high_watermark_checkpoint_interval_ms
        for begin, period_ms, first_ms in (
            (self._retain, settings.log_retention_check_interval_ms, later_ms),
            (self._checkpoint, self._checkpoint_period_ms(), later_ms),
            (self._checkpoint_high_watermarks, high_watermarks_ms, now_ms + high_watermarks_ms),
            (self._flush_old, min(settings.log_flush_scheduler_interval_ms, _CHECK_MS), now_ms),
            (self._expire_producers, settings.producer_id_expiration_check_interval_ms, later_ms),
            (self._empty_trash, _CHECK_MS, now_ms),
            (self._cleaner.choose, settings.log_cleaner_backoff_ms, now_ms + settings.log_cleaner_backoff_ms),
        ):
            self._schedule.add(begin, period_ms, first_ms)
        for (topic, partition), directory in self._unfinished_moves:
            # The copy begins again: it was not synced with the log.
            self.move(topic, partition, directory)
        for _, each in self:
            if each.acknowledged_end < each.end_offset:
                # The last program has ended before a sync. These records would stay unreadable until the next append.
                self._flush_soon(each)
        self.advance()

    def _checkpoint_period_ms(self) -> int:
        settings = self.settings
        return min(
            settings.log_flush_offset_checkpoint_interval_ms, settings.log_flush_start_offset_checkpoint_interval_ms
        )

    def advance(self) -> None:
        """Do some of the work that is due. A timer calls this; it need not be called."""
        if self._loop is None:
            return
        if self._timer is not None:
            self._timer.cancel()
        now_ms = self._machine.clock.monotonic_ms()
        try:
            self._schedule.advance(now_ms)
        except Exception:
            # The task that has failed ends; it comes again when it is due.
            log.exception("Work on the logs in the background has failed")
        due_ms = self._schedule.next_deadline_ms() or now_ms
        self._timer = self._loop.call_later(max(due_ms - now_ms, 0) / 1000, self.advance)

    def close(self, broker_epoch: int = -1) -> None:
        """Close all logs, so that the next start need not check them. Nothing may use the logs any more.

        It takes long if there are many logs. It may run in a thread after :meth:`end_work`.
        """
        self.end_work()
        for directory in self.directories:
            if directory.failure is not None:
                continue
            try:
                flushes = [(opened, opened.begin_close()) for opened in directory.logs.values()]
                self._machine.run_all(flush.run for _, flush in flushes if flush is not None)
                for opened, flush in flushes:
                    if flush is not None:
                        opened.end_flush(flush)
                directory.write_checkpoints()
                directory.mark_clean(broker_epoch)
            except StorageError as error:
                log.error("%s; the next start will check the logs", error)  # noqa: TRY400 - the message says it
        self._close_directories()

    def abandon(self) -> None:
        """Close all files as the end of a killed process does: nothing more is written."""
        self.end_work()
        for _, opened in self:
            opened.release()
        self._close_directories()

    def end_work(self) -> None:
        """Stop the work in the background."""
        if self._loop is None:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._loop = None
        if self._cleaner is not None:
            self._cleaner.stop()
        self.moves.stop()
        for worker in self._workers.values():
            worker.stop()
        self._context.flush_soon = self._context.discard = None

    def _close_directories(self) -> None:
        for directory in self.directories:
            directory.close()

    # Logs

    def __iter__(self) -> Iterator[tuple[TopicPartition, PartitionLog]]:
        return iter(tuple(self._logs.items()))

    def find(self, topic: str, partition: int) -> PartitionLog | None:
        """The log of a partition, if there is one in a directory that works."""
        return self._logs.get((topic, partition))

    def get_or_create(
        self, topic: str, partition: int, topic_id: bytes, *, is_new: bool = False, is_in_sync: bool = True
    ) -> PartitionLog:
        """The log of a partition. Raises StorageError.

        ``is_new``: the topic was created just now. ``is_in_sync``: this replica may lead, so what it has counts.
        """
        key = topic, partition
        found = self._logs.get(key)
        if found is not None and any(topic_id):
            path = found.directory / PARTITION_METADATA
            known_id = read_topic_id(path)
            if known_id is None:
                replace_file(path, encode_topic_id(topic_id), self._filesystem, sync=False)
            elif known_id != topic_id and is_in_sync and not is_new:
                raise StorageError("the log belongs to an earlier topic with this name", path)
            elif known_id != topic_id:
                aside = self._set_aside(key, found, STRAY)
                log.warning("%s-%d: an earlier topic had this name: its log is %s until the next start", *key, aside)
                found = None
        return found or self._create(key, topic_id, is_new=is_new)

    def _create(self, key: TopicPartition, topic_id: bytes, *, is_new: bool) -> PartitionLog:
        """Open a log that is not open yet, which mostly means to create it. Raises StorageError."""
        usable = [directory for directory in self.directories if directory.failure is None]
        if not is_new and len(usable) < len(self.directories):
            failed = next(directory for directory in self.directories if directory.failure is not None)
            raise StorageError("the log may be in this directory, whose disk has failed", failed.path)
        if not usable:
            raise StorageError("no log directory is left", self.directories[0].path)
        name = "{}-{}".format(*key)
        # A log that could not be opened at the start is still there.
        found = next((each for each in usable if (each.path / name).exists()), None)
        directory = found or self._wanted_directories.pop(key, None) or min(usable, key=lambda each: len(each.logs))
        path = directory.path / name
        is_missing = found is None or is_new
        try:
            if found is not None and is_new:
                # It belongs to an earlier topic.
                self._filesystem.rename(path, directory.path / marked_name(key, STRAY))
            if is_missing:
                directory.forget(key)
                created = self._open_log(directory, key, path, LastStop(is_clean=True))
            else:
                last_stop = LastStop(start_offset=directory.last_stop(key).start_offset)
                created = self._open_log(directory, key, path, last_stop)
                directory.restore(key, created)
            if any(topic_id):
                replace_file(path / PARTITION_METADATA, encode_topic_id(topic_id), self._filesystem, sync=False)
        except (DiskError, OSError) as error:
            # The controller names a partition once, so only the next start would try again.
            failure = as_storage_error(error, path)
            self._fail(directory, failure)
            raise failure from error
        created.was_missing = is_missing and not is_new
        return created

    def configure(self, topic: str, config: LogConfig) -> None:
        """Use other settings for the logs of a topic from now on."""
        for (name, _), each in self._logs.items():
            if name == topic:
                each.config = config

    def delete(self, topic: str, partition: int) -> None:
        """Delete the log of a partition. Its files go after ``file.delete.delay.ms``. Raises StorageError."""
        self._delete((topic, partition), DELETE)

    def remove_stray(self, topic: str, partition: int) -> None:
        """Delete a log whose partition was moved to other brokers, if there is one. Raises StorageError."""
        if (topic, partition) in self._logs:
            log.warning("%s-%d was moved to other brokers meanwhile: its log here is deleted", topic, partition)
            self._delete((topic, partition), STRAY)

    def _delete(self, key: TopicPartition, mark: str) -> None:
        deleted = self._logs.get(key)
        if deleted is not None:
            self._trash.add([self._set_aside(key, deleted, mark)], deleted.config.file_delete_delay_ms)

    def _set_aside(self, key: TopicPartition, unused: PartitionLog, mark: str) -> Path:
        """Close a log, and give its directory a name that another one does not need."""
        del self._logs[key]
        self.moves.cancel(key)
        self.moves.remove_replaced(key)
        del self.directory_of(unused).logs[key]
        unused.release()
        path = unused.directory.with_name(marked_name(key, mark))
        unused.move_to(path)
        return path

    def move(self, topic: str, partition: int, directory: LogDirectory) -> bool:
        """Move the log of a partition to another directory.

        False if there is no such log: a later one will be created there. Raises StorageError.
        """
        key = topic, partition
        opened = self._logs.get(key)
        if opened is None:
            self._wanted_directories[key] = directory
            return False
        self.moves.begin(key, opened, directory)
        return True

    def directory_of(self, opened: PartitionLog) -> LogDirectory:
        """The directory that a log is in."""
        return next(each for each in self.directories if each.path == opened.directory.parent)

    # Failures

    def log_failed(self, path: Path, error: StorageError) -> None:
        """A log has met an error. If it is not the disk's, but a damaged file, it concerns only this partition."""
        if isinstance(error, DiskError):
            self.disk_failed(path, error)
        else:
            self._complaints.warn(str(path), "%s; the other partitions are served", error)

    def disk_failed(self, path: Path, error: StorageError) -> None:
        """Use the log directory no more that the log in ``path`` belongs to."""
        for directory in self.directories:
            if directory.path == path.parent:
                self._fail(directory, error)

    def _fail(self, directory: LogDirectory, error: StorageError) -> None:
        """Use a directory no more. What it may have lost is not known before the next start."""
        if directory.failure is not None:
            return
        log.error("%s; the logs in %s are offline until the broker is started again", error, directory.path)
        directory.failure = error
        lost = self._forget_logs(directory)
        if self._on_failure is not None:
            self._on_failure(directory.path, lost)

    def _forget_logs(self, directory: LogDirectory) -> list[TopicPartition]:
        for key, move in tuple(self.moves.running.items()):
            if move.target is directory or key in directory.logs:
                self.moves.cancel(key)
        lost = list(directory.logs)
        for key in lost:
            self._logs.pop(key).release()
        directory.logs.clear()
        return lost

    def run_in_thread(self, directory: LogDirectory, job: Callable[[], None], done: Callable[[], None]) -> None:
        """Run a job that uses a directory's disk, then ``done``. If the disk fails, the directory does."""
        failure: list[StorageError] = []

        def run() -> None:
            try:
                job()
            except StorageError as error:
                failure.append(error)
            except OSError as error:
                failure.append(DiskError("use the directory", error, directory.path))

        def finish() -> None:
            if failure:
                self._fail(directory, failure[0])
            else:
                done()

        self._workers[directory].submit(run, finish)

    # Syncing

    def _flush_soon(self, opened: PartitionLog) -> None:
        """Sync a log in a thread. What is written meanwhile shares the next sync."""
        if opened in self._flushing:
            self._flushing[opened] = True
            return
        self._flushing[opened] = False
        try:
            # Without flush.messages and flush.ms, only closed segments are synced. Recovery reads the active one again.
            only_closed = not opened.waits_for_disk and opened.config.flush_ms == LONG_MAX
            flush = opened.begin_flush(only_closed=only_closed)
        except StorageError as error:
            self.disk_failed(opened.directory, error)
            return

        def done() -> None:
            opened.end_flush(flush)
            if self._flushing.pop(opened) and self._loop is not None:
                self._flush_soon(opened)
            if self.on_flushed is not None:
                self.on_flushed(opened)

        self.run_in_thread(self.directory_of(opened), flush.run, done)

    def _flush_old(self) -> Steps:
        """Keep ``flush.ms``."""
        for _, each in self:
            if each.config.flush_ms != LONG_MAX and each.synced.recovery_point < each.end_offset:
                self._flush_soon(each)
            yield

    # Other work in the background

    def _empty_trash(self) -> Steps:
        for path in self._trash.due():
            directory = next(each for each in self.directories if each.path in path.parents)
            if directory.failure is None:
                self.run_in_thread(directory, partial(self._trash.remove, path), _nothing)
            yield

    def _retain(self) -> Steps:
        now_ms = self._machine.clock.wall_ms()
        for _, each in self:
            if each.end_offset > each.start_offset:
                try:
                    if retain(each, now_ms) and self.on_shortened is not None:
                        self.on_shortened(each)
                except (StorageError, OSError) as error:
                    self.log_failed(each.directory, as_storage_error(error, each.directory))
            yield

    def _expire_producers(self) -> Steps:
        now_ms = self._machine.clock.wall_ms()
        for _, each in self:
            each.producers.expire(now_ms, self.settings.producer_id_expiration_ms)
            yield

    def _checkpoint(self) -> Steps:
        return self._write(LogDirectory.write_checkpoints)

    def _checkpoint_high_watermarks(self) -> Steps:
        return self._write(LogDirectory.write_high_watermarks)

    def _write(self, write: Callable[[LogDirectory], None]) -> Steps:
        for directory in self.directories:
            if directory.failure is None:
                self.run_in_thread(directory, partial(write, directory), _nothing)
            yield


def _nothing() -> None:
    """The job has done all that there was to do."""


__all__ = ["LogManager", "ManagerSettings"]
