"""What a follower cuts stays on its disk, within a limit."""

import errno
import logging
import random
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.set_aside import Kind, SetAside
from corral.kafka.log.truncation import Truncation
from corral.simulation.world.disk import Disk, PowerLostError
from corral.system.disk.filesystem import REAL
from tests.support.faulty_disk import FailingFileSystem, disk_full
from tests.support.kafka.record_batches import batch, everything, from_producer

SMALL = LogConfig(segment_bytes=300)


def filled(directory: Path, context: LogContext, high_watermark: int = 10) -> PartitionLog:
    log = PartitionLog.open(directory, SMALL, now_ms=0, context=context)
    while log.end_offset < 10:
        log.append(batch(b"<%d>" % log.end_offset), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(high_watermark)
    return log


def cut(log: PartitionLog, offset: int) -> list[str | None]:
    problems: list[str | None] = []
    Truncation(log, offset, "a test", problems.append).start()
    return problems


def offsets_in(directory: Path, pattern: str) -> list[int]:
    content = b"".join(path.read_bytes() for path in directory.glob(pattern))
    return [offset for offset in range(10) if b"<%d>" % offset in content]


@pytest.mark.parametrize(
    ("offset", "kind", "level", "first"),
    [(3, "committed", logging.ERROR, 3), (4, "truncated", logging.WARNING, 4), (50, "truncated", logging.WARNING, 0)],
)
def test_cuts_are_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, offset: int, kind: Kind, level: int, first: int
) -> None:
    context = LogContext()
    log = filled(tmp_path / "t-0", context, high_watermark=4)
    size = log.size
    assert (cut(log, offset), log.end_offset) == ([None], offset)
    assert offsets_in(log.directory, f"*.{kind}") == list(range(first, 10))
    assert [each.levelno for each in caplog.records if f"offsets {first} to 9 are set aside" in each.message] == [level]
    assert +context.set_aside.cuts == {kind: 1}
    log.close()
    log = PartitionLog.open(log.directory, now_ms=0)
    assert log.context.set_aside.sizes(tmp_path) == {kind: size - log.size}


def test_the_power_may_fail_in_any_call(tmp_path: Path) -> None:
    for calls in count(1):
        disk = Disk(tmp_path / f"attic{calls}", random.Random(calls), lambda _: None)
        log = filled(tmp_path / f"t-{calls}", LogContext(filesystem=disk))
        log.flush()
        disk.crash_after(calls)
        problems = []
        with suppress(PowerLostError):
            problems = cut(log, 2)
        disk.process_dies()
        disk.lose_power(keeps_nothing=True)
        disk.revive()
        log.release()
        log = PartitionLog.open(log.directory, SMALL, now_ms=0, context=LogContext(filesystem=disk))
        assert offsets_in(log.directory, "*") == list(range(10))
        assert [offset for offset, _ in everything(log)] == list(range(2 if problems else log.end_offset))
        if problems:
            return


@pytest.mark.parametrize("offset", [2, 6])
def test_a_large_cut_finds_the_producers_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, offset: int) -> None:
    log = PartitionLog.open(tmp_path, SMALL, now_ms=0)
    for sequence in range(10):
        log.append(from_producer(sequence, b"v", in_transaction=True), leader_epoch=0, now_ms=0)
    monkeypatch.setattr("corral.kafka.log.truncation._LARGE_BYTES", 0)
    monkeypatch.delattr("corral.kafka.log.partition_log.load_producers")
    assert (cut(log, offset), log.first_unstable_offset) == ([None], 0)
    for sequence in (offset - 1, offset):
        appended = log.append(from_producer(sequence, b"v", in_transaction=True), leader_epoch=1, now_ms=0)
        assert (appended.first_offset, appended.is_duplicate) == (sequence, sequence < offset)


def test_a_full_disk_cuts_nothing(tmp_path: Path) -> None:
    disk = FailingFileSystem()
    log = filled(tmp_path, LogContext(filesystem=disk, failed=lambda *_: pytest.fail("the directory is offline")))
    files = set(tmp_path.iterdir())
    disk.fail("pwrite", disk_full)
    assert "until there is space" in str(cut(log, 2))
    assert (len(everything(log)), set(tmp_path.iterdir())) == (10, files)


@pytest.mark.parametrize(
    ("call", "number", "is_kept"),
    [
        ("sync_directory", errno.ENOSPC, False),
        ("sync_directory", errno.EMFILE, False),
        ("sync_directory", errno.EIO, True),
        ("sync_data", errno.ENOSPC, True),
        ("sync_data", errno.EIO, True),
    ],
)
def test_the_copy_of_a_failed_truncation_stays_only_if_the_disk_has_failed(
    tmp_path, monkeypatch, call, number, is_kept
):
    disk, failures = FailingFileSystem(), []
    log = filled(tmp_path, LogContext(filesystem=disk, failed=lambda _, error: failures.append(error)))
    real = getattr(disk, call)

    def fail_after_the_copy(argument):
        if any(tmp_path.glob("*.committed")):
            raise OSError(number, "planted")
        real(argument)

    monkeypatch.setattr(disk, call, fail_after_the_copy)
    monkeypatch.setattr("corral.kafka.log.truncation._LARGE_BYTES", 0)
    assert "planted" in str(cut(log, 2))
    assert (len(everything(log)), any(tmp_path.glob("*.committed"))) == (10, is_kept)
    assert bool(failures) == (is_kept or number == errno.EMFILE)


def test_a_replica_that_is_elected_meanwhile_keeps_its_log(tmp_path: Path) -> None:
    steps: list[Callable[[], None]] = []
    log = filled(tmp_path, LogContext(run_aside=lambda *calls: steps.extend(calls)))
    truncation = Truncation(log, 2, "a test", lambda _: pytest.fail("it was cancelled"))
    truncation.start()
    steps.pop(0)()
    truncation.cancel()
    for step in steps:
        step()
    assert (len(everything(log)), offsets_in(tmp_path, "*.committed")) == (10, [])


def test_the_limit_spares_committed_records_and_only_copies(tmp_path: Path) -> None:
    aside = SetAside(7 * len(batch(b"<0>")))
    context = LogContext(set_aside=aside)
    damaged = tmp_path / "single-0" / f"{0:020}.log.damaged"
    damaged.parent.mkdir()
    damaged.write_bytes(bytes(1000))
    filled(damaged.parent, context)
    cut(filled(tmp_path / "old-0", context), 4)
    for _ in range(3):
        cut(filled(tmp_path / "busy-0", context, high_watermark=0), 1)
    assert offsets_in(tmp_path, "old-0/*.committed") == [4, 5, 6, 7, 8, 9]
    cut(filled(tmp_path / "new-0", context), 1)
    assert offsets_in(tmp_path, "new-0/*.committed") == [1, 2, 3, 4, 5, 6, 7]
    assert aside.sizes(tmp_path) == {Kind.COMMITTED: aside.max_bytes, Kind.DAMAGED: 1000}
    aside.follows_leader(damaged.parent)
    aside.evict(tmp_path, REAL)
    assert sum(path.stat().st_size for path in tmp_path.glob("*/*.log.*")) == aside.max_bytes
