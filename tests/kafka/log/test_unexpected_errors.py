"""A bug in a job is reported, counts as a failure, and does not end the job's thread."""

import asyncio
import threading
from unittest.mock import Mock, patch

import pytest

from corral.kafka.log.truncation import Truncation
from tests.support.faulty_disk import input_output_error
from tests.support.kafka.log_manager import TOPIC_ID, opened, start_work
from tests.support.kafka.record_batches import batch, everything
from tests.support.waiting import until

BUG = RuntimeError("a bug")


def start(*directories):
    """A running manager, and the list of the errors that its event loop gets."""
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    manager = opened(*directories)
    start_work(manager)
    return manager, errors


def test_a_failed_job_takes_its_directory_offline(tmp_path):
    async def test():
        manager, errors = start(tmp_path / "a", tmp_path / "b")
        done = Mock()
        manager.run_in_thread(manager.directories[0], Mock(side_effect=BUG), done)
        await until(lambda: errors)
        assert (errors, done.called) == ([BUG], False)
        assert "unexpected error: RuntimeError('a bug')" in str(manager.directories[0].failure)
        manager.close()

    asyncio.run(test())
    assert [path.parent.name for path in tmp_path.glob("*/.kafka_cleanshutdown")] == ["b"]


@pytest.mark.parametrize("error", [BUG, input_output_error()], ids=["bug", "disk"])
def test_jobs_that_were_queued_before_a_failure_keep_the_checkpoints(tmp_path, error):
    def checkpoints():
        return {path: path.read_text() for path in tmp_path.glob("*-checkpoint")}

    async def test():
        manager, _ = start(tmp_path)
        (directory,) = manager.directories
        log = manager.get_or_create("t", 0, TOPIC_ID, is_new=True)
        log.append(batch(b"deleted", b"kept"), leader_epoch=0, now_ms=0)
        log.advance_high_watermark(2)
        log.delete_before(1)
        directory.write_checkpoints()
        before = checkpoints()
        is_offline = threading.Event()
        writes = directory.write_checkpoints, directory.write_high_watermarks, directory.write_manifests
        for job in (Mock(side_effect=error), is_offline.wait, *writes):
            manager.run_in_thread(directory, job, Mock())
        await until(lambda: directory.failure)
        is_offline.set()
        manager.close()
        assert checkpoints() == before

    asyncio.run(test())
    manager = opened(tmp_path)
    assert manager.find("t", 0).start_offset == 1
    manager.close()


def test_a_failed_truncation_cuts_nothing_and_the_next_one_runs(tmp_path):
    async def test():
        manager, errors = start(tmp_path / "a", tmp_path / "b")
        logs = [manager.get_or_create("t", partition, TOPIC_ID, is_new=True) for partition in range(2)]
        for log in logs * 2:
            log.append(batch(b"value"), leader_epoch=0, now_ms=0)
        (segment,) = logs[0].directory.glob("*.log")
        content = segment.read_bytes()
        problems = []
        with patch.multiple("corral.kafka.log.truncation", _LARGE_BYTES=0, producers_after=Mock(side_effect=BUG)):
            Truncation(logs[0], 1, "a test", problems.append).start()
            await until(lambda: errors)
        assert "unexpected error" in problems.pop()
        assert (errors, segment.read_bytes()) == ([BUG], content)
        Truncation(logs[1], 1, "a test", problems.append).start()
        await until(lambda: problems)
        assert (problems, everything(logs[1])) == ([None], [(0, b"value")])
        assert [len(list(log.directory.glob("*.truncated"))) for log in logs] == [0, 1]
        manager.close()

    asyncio.run(test())
