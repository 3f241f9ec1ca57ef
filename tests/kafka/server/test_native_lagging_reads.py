"""A consumer that is behind gets the same responses from C as from Python."""

from __future__ import annotations

import random
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING
from unittest import mock

import pytest

from corral.kafka.protocol.messages.data import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from corral.kafka.server.fetch.reader import FetchReader
from corral.system.native import NATIVE
from tests.support.kafka.data_path import Client, Server, frame_of, in_python
from tests.support.kafka.record_batches import batch, from_producer
from tests.support.kafka.replica_cluster import ReplicaCluster
from tests.support.kafka.running_broker import values_of

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(NATIVE is None, reason="needs the C extension")
PARTITIONS = 2
BATCHES = 600
"""Each gets an index entry, so a search ends in the file, in its last block, or in the recent entries."""


def catch_up(directory: Path, partition_max_bytes: int, fields: dict[str, int]) -> list[bytes]:
    rng = random.Random(0)
    with closing(ReplicaCluster(directory, index_interval_bytes=1)) as cluster:
        cluster.start(1)
        for index in range(PARTITIONS):
            cluster.lead(1, 0, [1], replicas=[1], index=index)
            # Batches of 500 and 2,500 bytes often end exactly at a limit.
            batches = (batch(bytes(rng.choice((430, 430, 2430)))) for _ in range(BATCHES))
            for each in chain(batches, [from_producer(0, b"open", in_transaction=True)]):
                cluster.brokers[1].partition(index=index).append(bytearray(each), 0)
        client, offsets, responses = Client(Server(cluster.brokers[1])), [0] * PARTITIONS, []
        while min(offsets) < BATCHES and len(responses) < 60:
            wanted = [
                FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=partition_max_bytes)
                for index, offset in enumerate(offsets)
            ]
            rng.shuffle(wanted)
            topics = [FetchTopic(topic="t", partitions=wanted)]
            client.write(frame_of(FetchRequest(**{"max_wait_ms": 500, "min_bytes": 1, **fields}, topics=topics), 12))
            (response,) = client.responses()
            responses.append(response)
            for result in FetchResponse.decode(response, 12, 5).responses[0].partitions:
                for offset, _ in values_of(result):
                    assert offset == offsets[result.partition_index]
                    offsets[result.partition_index] += 1
        return responses


@pytest.mark.parametrize(
    ("partition_max_bytes", "fields", "share_in_python"),
    [
        pytest.param(35_000, {}, 0.4, id="with the index"),
        pytest.param(35_000, {"isolation_level": 1}, 0.4, id="up to an open transaction"),
        pytest.param(5_000, {}, 0.1, id="without the index"),
        pytest.param(5_000, {"max_bytes": 5_000}, 0.1, id="a full response"),
        pytest.param(1_000, {}, 0.6, id="batches above the limit"),
        pytest.param(0, {}, 0.6, id="no room"),
        pytest.param(5_000, {"min_bytes": 10_000}, 1, id="min_bytes counts what does not fit"),
    ],
)
def test_both_paths_cut_at_the_same_batch(
    tmp_path: Path, partition_max_bytes: int, fields: dict[str, int], share_in_python: float
) -> None:
    with in_python():
        expected = catch_up(tmp_path / "python", partition_max_bytes, fields)
    with mock.patch.object(
        FetchReader, "read_partition", autospec=True, side_effect=FetchReader.read_partition
    ) as read:
        assert catch_up(tmp_path / "compiled", partition_max_bytes, fields) == expected
    assert read.call_count <= share_in_python * PARTITIONS * len(expected)
