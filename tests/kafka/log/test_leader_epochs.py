"""Leader epochs of a log are known after any crash, although their file is not written each time."""

from __future__ import annotations

import random
import shutil
from typing import TYPE_CHECKING

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.leader_epochs import FILE
from corral.kafka.log.partition_log import LastStop, PartitionLog
from corral.system.disk.filesystem import FileSystem
from tests.support.kafka.record_batches import batch

if TYPE_CHECKING:
    from pathlib import Path

SMALL = LogConfig(segment_bytes=300)


class Disk(FileSystem):
    """The program crashes, not the machine."""

    def sync_data(self, descriptor: int) -> None:
        """Nothing is lost."""

    def sync_directory(self, path: Path) -> None:
        """Nothing is lost."""


def opened(directory: Path, last_stop: LastStop | None = None) -> PartitionLog:
    context = LogContext(filesystem=Disk())
    return PartitionLog.open(directory, SMALL, now_ms=0, context=context, last_stop=last_stop)


@pytest.mark.parametrize("seed", range(30))
def test_the_epoch_of_each_record_is_known_after_crashes(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    log = opened(tmp_path / "t-0")
    epochs: list[int] = []
    """The epoch of each record."""
    newest = synced = 0
    for _ in range(60):
        newest += 1
        match chance.randrange(6):
            case 0 | 1:
                log.begin_epoch(newest)
            case 2:
                # Another broker leads now, and does not have the last records.
                end = chance.randint(max(len(epochs) - 4, 0), len(epochs))
                log.truncate_to(end)
                del epochs[end:]
                newest = chance.randint(max(log.leader_epochs.latest or 0, 1), newest)
            case 3:
                log.flush()
            case 4:
                synced = log.synced.recovery_point
            case _:
                log.release()
                log = opened(tmp_path / "t-0", LastStop(recovery_point=synced))
        if chance.random() < 0.6:
            for _ in range(chance.randint(1, 5)):
                log.append(batch(b"x" * 40), leader_epoch=newest, now_ms=0)
                epochs.append(newest)
        assert [log.leader_epochs.epoch_at(offset) for offset in range(len(epochs))] == epochs
    log.close()


def test_an_election_writes_no_file(tmp_path: Path) -> None:
    log = opened(tmp_path / "t-0")
    log.append(batch(b"a"), leader_epoch=3, now_ms=0)
    log.flush()
    file = tmp_path / "t-0" / FILE
    assert file.read_text() == "0\n1\n3 0\n"
    log.begin_epoch(4)
    assert file.read_text() == "0\n1\n3 0\n"
    log.append(batch(b"b"), leader_epoch=4, now_ms=0)
    log.close()
    assert file.read_text() == "0\n2\n3 0\n4 1\n"


def test_a_missing_file_is_written_again(tmp_path: Path) -> None:
    log = opened(tmp_path / "t-0")
    log.append(batch(b"a"), leader_epoch=3, now_ms=0)
    log.release()
    shutil.copytree(tmp_path / "t-0", tmp_path / "copy")
    log = opened(tmp_path / "copy")
    assert log.leader_epochs.entries == [(3, 0)]
    log.close()
    assert (tmp_path / "copy" / FILE).read_text() == "0\n1\n3 0\n"
