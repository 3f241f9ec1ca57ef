"""A broker does not take a failed job of its threads for a finished one."""

import asyncio
from unittest.mock import Mock

from corral.kafka.protocol.errors import ErrorCode
from tests.support.faulty_disk import input_output_error
from tests.support.kafka.batch_requests import look_up
from tests.support.kafka.odd_batches import packed, record
from tests.support.kafka.running_broker import PATIENCE_S, KafkaConnection, run, running_broker
from tests.support.kafka.unchecked_segments import write_unchecked


def test_a_sync_that_fails_during_the_stop_leaves_no_clean_shutdown(tmp_path, monkeypatch):
    async def run_before_the_next_callback(_, job):
        job()

    async def test():
        async with running_broker(tmp_path) as services:
            logs = services.broker.logs
            end_work = logs.end_work

            def fail_and_end_work():
                logs.end_work = end_work
                logs.run_in_thread(logs.directories[0], Mock(side_effect=input_output_error()), Mock())
                end_work()
                monkeypatch.setattr("corral.system.host.Machine.run_aside", run_before_the_next_callback)

            logs.end_work = fail_and_end_work

    run(test())
    assert not list(tmp_path.rglob(".kafka_cleanshutdown"))


def test_the_largest_timestamp_is_not_guessed_after_a_failed_check(tmp_path, monkeypatch):
    async def test():
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t")
        (directory,) = tmp_path.rglob("t-0")
        write_unchecked(directory, [packed(record(0), record(1, 5))])
        monkeypatch.setattr("corral.kafka.log.dirs.timestamp_checker.check_next", Mock(side_effect=MemoryError))
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            async with asyncio.timeout(PATIENCE_S):
                while await look_up(client, -1) != [(0, 2)]:
                    await asyncio.sleep(0.01)
            assert await look_up(client, -3) == [(ErrorCode.KAFKA_STORAGE_ERROR, -1)]
            monkeypatch.undo()
            assert await look_up(client, -3) == [(0, 1)]

    run(test())
