"""A released log takes no batch as the leader: its files may belong to the log that replaced it."""

from pathlib import Path

import pytest

from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import Origin, PartitionLog
from tests.support.kafka.record_batches import batch, everything


def test_a_late_append_does_not_overwrite_the_next_log(tmp_path: Path) -> None:
    old = PartitionLog.open(tmp_path, now_ms=0)
    old.append(batch(b"first"), leader_epoch=0, now_ms=0)
    old.release()
    new = PartitionLog.open(tmp_path, now_ms=0)
    new.append(batch(b"new"), leader_epoch=0, now_ms=0)
    for origin in Origin:
        with pytest.raises(AppendError, match="is closed"):
            old.append(bytearray(batch(b"old")), leader_epoch=0, now_ms=0, origin=origin)
    assert everything(new) == [(0, b"first"), (1, b"new")]
    new.close()
