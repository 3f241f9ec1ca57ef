"""A directory's thread writes checkpoints while the event loop creates logs."""

import gc

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.dirs.directory import LogDirectory
from corral.kafka.log.partition_log import PartitionLog
from corral.system.disk.filesystem import REAL


@pytest.mark.parametrize("job", ["write_checkpoints", "write_high_watermarks", "write_manifests"])
def test_a_log_can_be_created_during_any_garbage_collection(tmp_path, job):
    """A collection runs Python code, so another thread can take its turn there."""
    directory = LogDirectory(tmp_path, REAL)
    log = PartitionLog.open(tmp_path / "t-0", LogConfig(), now_ms=0)
    log.manifest.save_if_space()
    directory.logs.update({("t", index): log for index in range(5000)})

    def create_log(*_):
        directory.logs["new", len(directory.logs)] = log

    thresholds = gc.get_threshold()
    gc.set_threshold(100)
    gc.callbacks.append(create_log)
    try:
        getattr(directory, job)()
    finally:
        gc.callbacks.remove(create_log)
        gc.set_threshold(*thresholds)
        log.release()
    assert list(tmp_path.glob("*-checkpoint"))
