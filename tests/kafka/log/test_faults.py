"""What a fault costs the logs of a broker: never more than it has to."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.cleaner.cleaner import Cleaner
from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.log.dirs.ports import NO_BROKER
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.retention import retain
from corral.kafka.protocol.partitions import PartitionKey
from corral.system.clock import Clock
from corral.system.errors import StorageError
from corral.system.host import Machine
from tests.support.faulty_disk import FailingFileSystem, input_output_error
from tests.support.kafka.log_manager import TOPIC_ID, HandClock, opened, start_work
from tests.support.kafka.record_batches import batch, everything
from tests.support.waiting import until

SMALL = LogConfig(segment_bytes=200, cleanup_policy=frozenset({"compact"}))


def filled(manager: LogManager, topic: str, *values: bytes) -> PartitionLog:
    log = manager.get_or_create(topic, 0, TOPIC_ID, is_new=True)
    for value in values:
        log.append(batch(value, key=b"k"), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(log.end_offset)
    return log


def test_a_new_topic_gets_nothing_of_an_old_one_with_its_name(tmp_path: Path) -> None:
    """The checkpoints still name the old one when the broker is killed."""
    manager = opened(tmp_path, config_of=lambda _: SMALL)
    old = filled(manager, "t", *[b"old"] * 10)
    old.delete_before(5)
    old.compacted_end = 8
    manager.directories[0].write_checkpoints()
    manager.delete("t", 0)
    filled(manager, "t", b"new", b"newer")
    manager.abandon()
    manager = opened(tmp_path)
    log = manager.find("t", 0)
    assert log is not None
    assert everything(log) == [(0, b"new"), (1, b"newer")]
    assert (log.high_watermark, log.compacted_end) == (0, 0)
    manager.close()


def test_a_damaged_batch_concerns_only_its_partition(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    manager = opened(tmp_path, config_of=lambda _: SMALL)
    log = filled(manager, "t", *[b"value"] * 5)
    filled(manager, "other", b"value")
    path = min((tmp_path / "t-0").glob("*.log"))
    data = bytearray(path.read_bytes())
    data[16] = 9
    path.write_bytes(data)
    for _ in range(3):
        with pytest.raises(StorageError, match="no whole record batch"):
            log.read(0, 1000, 5, at_least_one=True)
    assert caplog.text.count("the other partitions are served") == 1
    assert len(dict(manager)) == 2
    manager.close()


def test_any_call_may_fail_while_a_batch_is_written(tmp_path: Path) -> None:
    """A batch that is larger than a segment gets a new one, and an empty segment goes."""
    for call in ("rename", "create", "unlink"):
        disk, failures = FailingFileSystem(), []
        manager = opened(
            tmp_path / call,
            machine=Machine(filesystem=disk),
            on_failure=lambda path, _, failures=failures: failures.append(path),
        )
        log = filled(manager, "t")
        log.config = LogConfig(segment_bytes=100)
        disk.fail(call, input_output_error)
        with pytest.raises(StorageError, match="Input/output error"):
            log.append_as_follower(batch(bytes(200)), now_ms=0)
        assert failures == [tmp_path / call]
        manager.close()


def test_files_of_others_in_the_directory_of_a_log_are_left_alone(tmp_path: Path) -> None:
    manager = opened(tmp_path)
    filled(manager, "t", b"value")
    manager.close()
    names = {"copy.log", "old.snapshot", "x.deleted"}
    for name in names:
        (tmp_path / "t-0" / name).write_bytes(b"")
    manager = opened(tmp_path)
    log = manager.find("t", 0)
    assert log is not None
    log.truncate_to(0)
    manager.close()
    assert names <= {path.name for path in (tmp_path / "t-0").iterdir()}


async def test_segments_may_go_before_their_compaction_begins(tmp_path: Path) -> None:
    config = replace(SMALL, cleanup_policy=frozenset({"compact", "delete"}), retention_bytes=0, file_delete_delay_ms=0)
    manager = opened(tmp_path, config_of=lambda _: config)
    log = filled(manager, "t", *[b"value"] * 20)
    log.flush()
    filled(manager, "u")
    worker = manager._machine.worker("compaction", asyncio.get_running_loop())
    manager.hooks = replace(NO_BROKER, is_known=lambda *_: True)
    choosing = Cleaner(manager, worker, Clock()).choose()
    next(choosing)
    assert retain(log, 0)
    list(choosing)
    worker.stop()
    manager.close()


def test_a_broker_starts_without_a_disk_that_cannot_be_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    manager = opened(tmp_path / "a")
    filled(manager, "t", b"value")
    manager.close()
    (tmp_path / "b").write_bytes(b"This is not a directory.")
    (tmp_path / "c").mkdir()
    directories = [tmp_path / name for name in "abc"]
    iterate = Path.iterdir

    def fail(path: Path) -> Iterator[Path]:
        if path == directories[2]:
            raise input_output_error()
        return iterate(path)

    monkeypatch.setattr(Path, "iterdir", fail)
    assert [each and each.broker_id for each in read_identities(directories)] == [1, None, None]
    manager = opened(*directories)
    assert [each.failure is None for each in manager.directories] == [True, False, False]
    assert list(dict(manager)) == [("t", 0)]
    manager.close()


def opened_without_t(*directories: Path) -> LogManager:
    real = PartitionLog.open

    def refuse_t(directory: Path, *arguments: Any, **options: Any) -> PartitionLog:
        if directory.name == "t-0":
            raise StorageError("recovery cannot repair this", directory)
        return real(directory, *arguments, **options)

    with patch.object(PartitionLog, "open", refuse_t):
        return opened(*directories)


def test_a_log_that_cannot_be_opened_at_the_start_is_looked_for_in_all_directories(tmp_path: Path) -> None:
    manager = opened(tmp_path / "a", tmp_path / "b")
    for topic in ("t", "u"):
        filled(manager, topic, b"first", b"second").delete_before(1)
    manager.close()
    (index,) = (tmp_path / "a" / "t-0").glob("*.index")
    index.unlink()
    with index.with_suffix(".log").open("ab") as file:
        file.write(bytes(100))
    manager = opened_without_t(tmp_path / "a", tmp_path / "b")
    assert list(dict(manager)) == [("u", 0)]
    filled(manager, "v")
    log = manager.get_or_create("t", 0, TOPIC_ID)
    assert log.directory == tmp_path / "a" / "t-0"
    # What clients have deleted does not come back.
    assert everything(log) == [(1, b"second")]
    assert log.high_watermark == 2
    manager.close()

    # If the topic is another one, it gets nothing of this.
    (tmp_path / "a" / "t-0" / "00000000000000000000.log").write_bytes(batch(b"old") + bytes(100))
    for index in (tmp_path / "a" / "t-0").glob("*.index"):
        index.unlink()
    manager = opened_without_t(tmp_path / "a", tmp_path / "b")
    assert manager.find("t", 0) is None
    assert manager.get_or_create("t", 0, TOPIC_ID[::-1], is_new=True).end_offset == 0
    manager.close()


def test_wall_time_that_is_set_back_holds_nothing_up(tmp_path: Path) -> None:
    class JumpingClock(HandClock):
        wall = 5_000_000_000

        def wall_ms(self) -> int:
            return self.wall

    clock = JumpingClock()

    async def run() -> None:
        manager = opened(tmp_path, machine=Machine(clock=clock))
        start_work(manager)
        filled(manager, "t", b"value")
        clock.wall -= 3_600_000
        clock.now_ms += manager.settings.replica_high_watermark_checkpoint_interval_ms
        manager.advance()
        await until((tmp_path / "replication-offset-checkpoint").exists)
        manager.close()

    asyncio.run(run())


def test_a_move_acknowledges_nothing_before_its_names_are_synced(tmp_path: Path) -> None:
    """A power failure would undo the last step of the move, and leave the old files."""
    context = LogContext(flush_soon=lambda _: None)
    log = PartitionLog.open(tmp_path / "old", LogConfig(flush_messages=1), now_ms=0, context=context)
    copy = PartitionLog.open(tmp_path / "new", LogConfig(), now_ms=0)
    for each in (log, copy):
        each.append(batch(b"value"), leader_epoch=0, now_ms=0)
    copy.flush()
    log.take_over(copy)
    assert log.acknowledged_end == 0
    log.flush()
    assert log.acknowledged_end == 1
    log.close()


def test_a_disk_may_fail_when_its_last_log_has_just_moved_away(tmp_path: Path) -> None:
    class DyingDisk(FailingFileSystem):
        def rename(self, source: Path, target: Path) -> None:
            if target.name.endswith("-delete"):
                raise input_output_error()
            super().rename(source, target)

    failures: list[tuple[Path, list[PartitionKey]]] = []

    async def run() -> None:
        manager = opened(
            tmp_path / "a",
            tmp_path / "b",
            machine=Machine(filesystem=DyingDisk()),
            on_failure=lambda path, partitions: failures.append((path, partitions)),
        )
        start_work(manager)
        log = filled(manager, "t", b"value")
        manager.move("t", 0, manager.directories[1])
        await until(lambda: failures)
        assert failures == [(tmp_path / "a", [])]
        assert manager.find("t", 0) is log
        log.append(batch(b"later"), leader_epoch=0, now_ms=0)
        manager.close()

    asyncio.run(run())
    # The old files have kept their name. The next start chooses.
    manager = opened(tmp_path / "b", tmp_path / "a")
    assert {key: everything(log) for key, log in manager} == {("t", 0): [(0, b"value"), (1, b"later")]}
    assert len(list(tmp_path.glob("a/t-0.*-stray"))) == 1
    manager.close()
