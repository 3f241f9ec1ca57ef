"""C keeps no stale position or path when a log changes under consumers that are behind."""

import random
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from corral.kafka.server.fetch.reader import FetchReader
from corral.system.native import NATIVE
from tests.support.kafka.data_path import Client, Server, frame_of, in_python
from tests.support.kafka.record_batches import batch
from tests.support.kafka.replica_cluster import ReplicaCluster
from tests.support.kafka.running_broker import values_of

pytestmark = pytest.mark.skipif(NATIVE is None, reason="needs the C extension")

PARTITIONS = 2
STEPS = 300


def grow(log: PartitionLog, rng: random.Random) -> None:
    for _ in range(rng.randrange(400)):
        values = [rng.randbytes(rng.choice((10, 400, 1500)))] * rng.randint(1, 3)
        data = batch(*values, timestamp=log.end_offset + rng.randrange(20))
        log.append(bytearray(data), leader_epoch=0, now_ms=0)
    # It may lie within a batch.
    log.advance_high_watermark(max(log.high_watermark, log.end_offset - rng.choice((0, 1, 50))))


def change(log: PartitionLog, rng: random.Random) -> None:
    offset = rng.randint(log.start_offset, log.end_offset)
    match rng.randrange(40):
        case 0 | 1:
            log.truncate_to(offset, "a test")
            grow(log, rng)  # The same offsets get other positions.
        case 2:
            log.roll(0)
        case 3:
            log.delete_before(min(offset, log.high_watermark))
        case 4 | 5:
            log.move_to(log.directory.with_name(f"moved-{rng.getrandbits(32)}"))
        case 6:
            log.active_segment.release()
        case 7 | 8:
            grow(log, rng)


def consume(directory: Path, seed: int) -> list[Any]:
    """The responses, and then the files of the segments."""
    rng = random.Random(seed)
    with closing(ReplicaCluster(directory, index_interval_bytes=500)) as cluster:
        cluster.start(1)
        for index in range(PARTITIONS):
            cluster.lead(1, 0, [1], replicas=[1], index=index)
        logs = [cluster.brokers[1].partition(index=index).log for index in range(PARTITIONS)]
        client, offsets = Client(Server(cluster.brokers[1])), [0] * PARTITIONS
        seen: list[Any] = []
        for _ in range(STEPS):
            change(rng.choice(logs), rng)
            limit = rng.choice((0, 1_000, 5_000, 35_000, 50_000))
            wanted = [
                FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=limit)
                for index, offset in enumerate(offsets)
            ]
            request = FetchRequest(
                max_wait_ms=10,
                min_bytes=rng.choice((0, 1, 1, 6_000)),
                max_bytes=rng.choice((4_000, 1 << 20, 1 << 20)),
                topics=[FetchTopic(topic="t", partitions=wanted)],
            )
            client.write(frame_of(request, 12))
            at_once = client.responses()
            cluster.loop.run(100)
            (response,) = at_once or client.responses()
            seen.append((bool(at_once), response))
            for index, result in enumerate(FetchResponse.decode(response, 12, 5).responses[0].partitions):
                assert result.error_code in (ErrorCode.NONE, ErrorCode.OFFSET_OUT_OF_RANGE)
                if result.error_code or rng.random() < 0.05:
                    offsets[index] = rng.randint(logs[index].start_offset, logs[index].end_offset)
                elif values := list(values_of(result)):
                    offsets[index] = values[-1][0] + 1
        for log in logs:
            log.active_segment.seal()
            seen += [path.read_bytes() for segment in log.segments for path in segment.paths]
        return seen


@pytest.mark.parametrize("seed", range(3))
def test_both_paths_send_and_store_the_same(tmp_path: Path, seed: int) -> None:
    with in_python():
        expected = consume(tmp_path / "python", seed)
    with mock.patch.object(
        FetchReader, "read_partition", autospec=True, side_effect=FetchReader.read_partition
    ) as read_in_python:
        seen = consume(tmp_path / "compiled", seed)
    for step, (one, other) in enumerate(zip(seen, expected, strict=True)):
        assert one == other, step
    assert read_in_python.call_count < STEPS * PARTITIONS
