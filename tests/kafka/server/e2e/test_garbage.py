"""Frequent requests leave no reference cycles: the broker collects its oldest objects rarely, and with a long pause."""

import gc
from collections import Counter
from pathlib import Path

from corral.kafka.protocol.messages import cluster, data, groups, offsets
from corral.kafka.server.fetch import handler as fetch
from tests.support.kafka.batch_requests import request_of
from tests.support.kafka.odd_batches import packed, record
from tests.support.kafka.running_broker import KafkaConnection, run, running_broker, values_of
from tests.support.waiting import until

PARTITIONS = range(8)


def fetch_request(offset: int, **fields) -> data.FetchRequest:
    wanted = [data.FetchPartition(partition=at, fetch_offset=offset, partition_max_bytes=1000) for at in PARTITIONS]
    return data.FetchRequest(min_bytes=1, topics=[data.FetchTopic(topic="t", partitions=wanted)], **fields)


def test_requests_of_producers_and_consumers_leave_no_cycles(tmp_path: Path, monkeypatch) -> None:
    async def use(client: KafkaConnection) -> None:
        await client.ask(request_of(*[packed(record(0, value=b"x" * 100_000))] * 2, topic="strong"), 9)
        for turn_partitions in (500, 2):
            monkeypatch.setattr(fetch, "_TURN_PARTITIONS", turn_partitions)
            response = await client.ask(fetch_request(0, session_epoch=-1), 12)
            assert [values_of(result) for result in response.responses[0].partitions] == [[(0, b"v")]] * 8
            await client.ask(fetch_request(1, session_epoch=-1, max_wait_ms=1), 12)
            session_id = (await client.ask(fetch_request(0, session_epoch=0), 12)).session_id
            await client.ask(data.FetchRequest(session_id=session_id, session_epoch=-1), 12)
        times = [data.ListOffsetsPartition(partition_index=at, timestamp=0) for at in PARTITIONS]
        await client.ask(
            data.ListOffsetsRequest(replica_id=-1, topics=[data.ListOffsetsTopic(name="t", partitions=times)]), 7
        )
        commits = [offsets.OffsetCommitRequestPartition(partition_index=at % 8) for at in range(600)]
        topics = [offsets.OffsetCommitRequestTopic(name="t", partitions=commits)]
        await client.ask(offsets.OffsetCommitRequest(group_id="g", topics=topics), 8)
        await client.ask(cluster.MetadataRequest(topics=None), 12)

    async def test() -> None:
        async with (
            running_broker(tmp_path, offsets_topic_num_partitions=1) as services,
            await KafkaConnection.open(services) as client,
        ):
            await client.create_topic("t", len(PARTITIONS), retention_ms=-1)
            await client.create_topic("strong", 2, compression_type="zstd", compression_zstd_level=19, retention_ms=-1)
            await client.ask(request_of(*[packed(record(0))] * len(PARTITIONS)), 9)
            await client.ask(groups.FindCoordinatorRequest(key="g"), 2)
            await until(lambda: not services.broker.groups.is_loading)
            await use(client)
            gc.collect()
            gc.set_debug(gc.DEBUG_SAVEALL)
            try:
                await use(client)
                gc.collect()
                kinds = Counter(type(item) for item in gc.garbage)
            finally:
                gc.set_debug(0)
                gc.garbage.clear()
            assert not [kind for kind in kinds if kind.__module__.startswith("corral.kafka")]

    run(test())
