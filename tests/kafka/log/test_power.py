"""One log through several lives on a disk that loses power: what was synced stays, and no record follows a gap."""

import gc
import random
from pathlib import Path

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.dirs.directory import LogDirectory
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.retention import retain
from corral.simulation.world.disk import Disk, PowerLostError
from tests.support.kafka.record_batches import batch, everything

KEY = ("t", 0)
SEEDS = 30


class Life:
    """What a test knows of a log: records that were written at each offset, and what must still be there."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.config = LogConfig(
            segment_bytes=chance.choice([200, 500, 2000]),
            index_interval_bytes=chance.choice([0, 100, 4096]),
            retention_bytes=chance.choice([-1, 3000]),
        )
        self.written: dict[int, set[bytes]] = {}
        self.synced: dict[int, bytes] = {}
        self.count = 0

    def check(self, log: PartitionLog) -> None:
        found = dict(everything(log))
        assert list(found) == list(range(log.start_offset, log.end_offset))
        assert all(value in self.written[offset] for offset, value in found.items())
        assert {offset: found.get(offset) for offset in self.synced if offset >= log.start_offset} == {
            offset: value for offset, value in self.synced.items() if offset >= log.start_offset
        }

    def work(self, directory: LogDirectory, log: PartitionLog) -> None:
        """Use the log for a while. Raises PowerLostError."""
        chance = self.chance
        epoch = (log.leader_epochs.latest or 0) + 1
        for _ in range(chance.randint(1, 60)):
            log.advance_high_watermark(log.end_offset)
            action = chance.random()
            if action < 0.65:
                self.count += 1
                value = b"%d " % self.count * chance.randint(1, 30)
                self.written.setdefault(log.end_offset, set()).add(value)
                log.append(batch(value), leader_epoch=epoch, now_ms=0)
            elif action < 0.8:
                log.flush()
                self.synced = dict(everything(log))
            elif action < 0.85:
                cut = chance.randint(max(log.start_offset, log.end_offset - 12), log.end_offset)
                self.synced = {offset: value for offset, value in self.synced.items() if offset < cut}
                log.truncate_to(cut)
                epoch += 1
                directory.write_high_watermarks()
            elif action < 0.9:
                directory.write_checkpoints()
            elif action < 0.95:
                retain(log, 0)
            else:
                log.delete_before(chance.randint(log.start_offset, log.end_offset))
        if chance.random() < 0.3:
            log.close()
            self.synced = dict(everything(log))
            directory.write_checkpoints()
            directory.mark_clean(1)


@pytest.fixture
def few_objects() -> None:
    """Let the garbage collector look only at what the test makes."""
    gc.collect()
    gc.freeze()


@pytest.mark.usefixtures("few_objects")
def test_what_was_synced_stays(tmp_path: Path) -> None:
    for seed in range(SEEDS):
        live_and_die(tmp_path / str(seed), random.Random(seed))


def live_and_die(path: Path, chance: random.Random) -> None:
    disk = Disk(path / "attic", chance, lambda _: setattr(disk, "is_dead", True))
    (path / "recovery-point-offset-checkpoint").write_bytes(b"0\n1\nanother 0 0\n")
    life = Life(chance)
    for _ in range(5):
        directory = LogDirectory(path, disk)
        log = None
        try:
            directory.open(1, "cluster")
            context = LogContext(filesystem=disk, flush_soon=lambda _: None)
            log = PartitionLog.open(
                path / "t-0", life.config, now_ms=0, context=context, last_stop=directory.last_stop(KEY)
            )
            directory.logs[KEY] = log
            directory.restore(KEY, log)
            life.check(log)
            if chance.random() < 0.5:
                disk.crash_after(chance.randint(1, 80))
            life.work(directory, log)
        except PowerLostError:
            pass
        disk.forget_crash()
        directory.close()
        # The files of a dead program are closed before another one opens its own.
        del directory, log
        gc.collect()
        disk.process_dies()
        disk.lose_power()
        disk.revive()
