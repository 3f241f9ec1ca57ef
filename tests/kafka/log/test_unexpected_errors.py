"""A bug in a job is reported, counts as a failure, and does not end the job's thread."""

import asyncio
from unittest.mock import Mock, patch

from corral.kafka.log.truncation import Truncation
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


def test_a_failed_truncation_cuts_nothing_and_the_next_one_runs(tmp_path):
    async def test():
        manager, errors = start(tmp_path / "a", tmp_path / "b")
        logs = [manager.get_or_create("t", partition, TOPIC_ID, is_new=True) for partition in range(2)]
        for log in logs * 2:
            log.append(batch(b"value"), leader_epoch=0, now_ms=0)
        (segment,) = logs[0].directory.glob("*.log")
        content = segment.read_bytes()
        problems = []
        with patch("corral.kafka.log.truncation.copy_durably", side_effect=BUG):
            Truncation(logs[0], 1, "a test", problems.append).start()
            await until(lambda: errors)
        assert "unexpected error" in problems.pop()
        assert (errors, segment.read_bytes()) == ([BUG], content)
        Truncation(logs[1], 1, "a test", problems.append).start()
        await until(lambda: problems)
        assert (problems, everything(logs[1])) == ([None], [(0, b"value")])
        manager.close()

    asyncio.run(test())
