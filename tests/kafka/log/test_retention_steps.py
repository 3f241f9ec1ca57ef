"""The scheduled retention frees the files of deleted records, and takes turns within a long log."""

from pathlib import Path

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.dirs.manager import ManagerSettings
from corral.kafka.log.manifest import ManifestFile
from corral.system.host import Machine
from tests.support.kafka.log_manager import TOPIC_ID, HandClock, opened, start_work
from tests.support.kafka.record_batches import batch, everything
from tests.support.waiting import until


def started(directory: Path, clock: HandClock, segments: int, **hooks):
    """A manager whose retention is due, and its log with one record in each segment."""
    settings = ManagerSettings(log_retention_check_interval_ms=10, log_initial_task_delay_ms=0)
    config = LogConfig(segment_bytes=100, retention_ms=-1)
    manager = opened(directory, machine=Machine(clock=clock), settings=settings, config_of=lambda _: config)
    start_work(manager, **hooks)
    log = manager.get_or_create("t", 0, TOPIC_ID, is_new=True)
    for _ in range(segments):
        log.append(batch(b"old"), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(segments)
    clock.now_ms += 10
    return manager, log


async def test_deleting_all_records_frees_their_files(tmp_path: Path) -> None:
    manager, log = started(tmp_path, HandClock(), 3)
    log.delete_before(3)
    manager.advance()
    await until(lambda: log.first_stored_offset == 3)
    assert [path.stat().st_size for path in (tmp_path / "t-0").glob("*.log")] == [0]
    log.append(batch(b"new"), leader_epoch=0, now_ms=0)
    manager.close()
    manager = opened(tmp_path)
    assert everything(manager.find("t", 0)) == [(3, b"new")]
    manager.close()


async def test_many_segments_go_in_turns_and_only_while_the_topic_is_known(tmp_path: Path) -> None:
    clock = HandClock()
    known = {"t"}
    manager, log = started(tmp_path, clock, 101, is_known=lambda topic, _: topic in known)
    log.delete_before(100)
    log.manifest.allow_deletion(100)
    log.manifest.commit()
    manager.advance()
    first = log.first_stored_offset
    assert 0 < first < 100
    known.clear()
    manager.advance()
    assert log.first_stored_offset == first
    known.add("t")
    clock.now_ms += 10
    manager.advance()
    assert log.first_stored_offset == 100
    manager.abandon()


@pytest.mark.virtual_time
async def test_a_sync_waits_behind_one_manifest_of_many_expired_logs(tmp_path: Path, monkeypatch) -> None:
    clock = HandClock()
    manager, first = started(tmp_path, clock, 0)
    logs = [manager.get_or_create("t", index, TOPIC_ID, is_new=True) for index in range(1, 6)]
    for log in logs:
        log.append(batch(b"old"), leader_epoch=0, now_ms=0)
        log.advance_high_watermark(1)
        log.delete_before(1)
    waiting = []
    monkeypatch.setattr(first.context, "flush_soon", None)
    monkeypatch.setattr(manager, "run_in_thread", lambda _, job, done: waiting.append((job, done)))
    manager.advance()
    for log in logs:
        ((job, done),) = (each for each in waiting if isinstance(getattr(each[0], "__self__", None), ManifestFile))
        waiting.clear()
        job()
        done()
        manager.advance()
        assert log.first_stored_offset == 1
    manager.abandon()
