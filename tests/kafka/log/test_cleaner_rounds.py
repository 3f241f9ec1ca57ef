"""The cleaner rests only when there is nothing to do."""

from pathlib import Path

from corral.kafka.log.config import LogConfig
from corral.system.host import Machine
from tests.support.kafka.log_manager import TOPIC_ID, HandClock, opened, start_work
from tests.support.kafka.record_batches import batch
from tests.support.waiting import until


async def test_all_logs_are_compacted_within_one_backoff(tmp_path: Path) -> None:
    clock = HandClock()
    config = LogConfig(cleanup_policy=frozenset({"compact"}))
    manager = opened(tmp_path, config_of=lambda _: config, machine=Machine(clock=clock))
    logs = [manager.get_or_create("t", index, TOPIC_ID, is_new=True) for index in range(10)]
    for log in logs:
        for _ in range(3):
            log.append(batch(b"v", key=b"k"), leader_epoch=0, now_ms=0)
        log.roll(0)
        log.flush()
    for log in logs[1:]:
        log.advance_high_watermark(3)
    start_work(manager)
    clock.now_ms += manager.settings.log_cleaner_backoff_ms
    manager.advance()
    # This one gets ready during the round.
    logs[0].advance_high_watermark(3)
    await until(lambda: all(log.compacted_end == 3 for log in logs))
    manager.close()
