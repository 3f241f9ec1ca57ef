"""Each deletion in a log is logged with its offsets and its reason, and an error of the disk is no reason."""

import errno
import logging
from pathlib import Path

import pytest

from corral.kafka.log import segment
from corral.kafka.log.config import LogConfig
from corral.kafka.log.partition_log import LastStop, PartitionLog
from corral.kafka.log.retention import retain
from corral.system.errors import DiskError
from tests.support.kafka.compaction import compact
from tests.support.kafka.record_batches import batch


def filled(directory: Path, config: LogConfig, timestamps: tuple[int, ...] = (1000, 2000, 3000)) -> PartitionLog:
    """A log with one record in each segment."""
    log = PartitionLog.open(directory, config, now_ms=0)
    for timestamp in timestamps:
        log.roll(0)
        log.append(batch(b"v", key=b"k", timestamp=timestamp), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(log.end_offset)
    return log


@pytest.mark.parametrize(
    ("config", "reason"),
    [
        (LogConfig(retention_ms=2500), "its newest record is 3000 ms old, and retention.ms=2500"),
        (LogConfig(retention_bytes=100), "the later segments have 140 bytes, and retention.bytes=100"),
        (LogConfig(local_retention_ms=0), "it is in tiered storage, and local.retention.ms=0"),
        (LogConfig(local_retention_bytes=0), "it is in tiered storage, and local.retention.bytes=0"),
    ],
)
def test_retention(tmp_path: Path, caplog: pytest.LogCaptureFixture, config: LogConfig, reason: str) -> None:
    log = filled(tmp_path, config)
    log.copied_end = 1
    with caplog.at_level(logging.INFO):
        assert retain(log, 4000) == 1
    assert caplog.messages == [f"{tmp_path}/{0:020d}.log: deleting offsets 0 to 0, 70 bytes: {reason}"]


def test_requests_truncation_and_compaction(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    log = filled(tmp_path, LogConfig(cleanup_policy=frozenset({"compact"})), (1, 2, 3, 4))
    with caplog.at_level(logging.INFO):
        log.delete_before(1)
        retain(log, 0)
        log.truncate_to(3)
        compact(log)
        log.restart_at(9, reason="a test")
    for expected in (
        "deleting offsets 0 to 0: a DeleteRecords request",
        "deleting offsets 0 to 0, 70 bytes: the log starts at offset 1",
        "truncated from 4 to 3 (high watermark 4): the leader's log differs",
        "has removed outdated records at offsets 1 to 2: 140 bytes became 70",
        "deleting all records, offsets 1 to 2, to continue at 9: a test",
    ):
        assert any(line.startswith(str(tmp_path)) and expected in line for line in caplog.messages), expected


def test_a_record_from_the_future_is_reported_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    log = filled(tmp_path, LogConfig(retention_ms=10), (1000, 10**9, 1000))
    assert [retain(log, 5000), retain(log, 6000)] == [1, 0]
    (warning,) = [each.message for each in caplog.records if each.levelno == logging.WARNING]
    assert f"{1:020d}.log has a record with the timestamp 1000000000, 277 hours in the future" in warning


def test_recovery_truncates_nothing_if_a_file_cannot_be_opened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    filled(tmp_path, LogConfig()).release()
    files = {path: path.read_bytes() for path in tmp_path.glob("*.log")}
    real = segment.Segment.file

    def fail_once(self: segment.Segment) -> None:
        monkeypatch.setattr(segment.Segment, "file", real)
        raise DiskError("open the file", OSError(errno.EMFILE, "Too many open files"), tmp_path)

    monkeypatch.setattr(segment.Segment, "file", fail_once)
    with pytest.raises(DiskError):
        PartitionLog.open(tmp_path, now_ms=0)
    assert files == {path: path.read_bytes() for path in tmp_path.glob("*.log")}


@pytest.mark.parametrize(("position", "recovery_point"), [(70 + 9, 0), (70 + 16, 0), (3 * 70 - 1, 3)])
def test_recovery_keeps_what_a_crash_cannot_have_torn(tmp_path: Path, position: int, recovery_point: int) -> None:
    """The length or the magic byte of a batch in the middle is damaged, or the last batch, which was synced."""
    path = tmp_path / f"{0:020d}.log"
    removed = []
    for value in (b"1", b"2"):
        log = PartitionLog.open(tmp_path, now_ms=0)
        while log.end_offset < 3:
            log.append(batch(value, key=b"k"), leader_epoch=0, now_ms=0)
        log.release()
        content = bytearray(path.read_bytes())
        content[position] ^= 0x40
        path.write_bytes(content)
        log = PartitionLog.open(tmp_path, now_ms=0, last_stop=LastStop(recovery_point=recovery_point))
        assert log.end_offset == position // 70
        removed.append(bytes(content[log.size :]))
    assert sorted(each.read_bytes() for each in tmp_path.glob("*.damaged")) == sorted(removed)
