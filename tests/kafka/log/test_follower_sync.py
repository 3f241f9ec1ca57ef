"""A follower syncs what it has appended: its fetcher asks for nothing more until then."""

from contextlib import closing
from pathlib import Path

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import PartitionLog
from tests.support.kafka.record_batches import batch


def test_batches_before_a_damaged_one_are_synced(tmp_path: Path) -> None:
    good, damaged = batch(b"a", offset=0, leader_epoch=0), batch(b"b", offset=1, leader_epoch=0)[:-1] + b"?"
    with closing(PartitionLog.open(tmp_path / "t-0", LogConfig(flush_messages=1), now_ms=0)) as log:
        with pytest.raises(AppendError):
            log.append_as_follower(good + damaged, now_ms=0)
        assert log.acknowledged_end == log.end_offset == 1
