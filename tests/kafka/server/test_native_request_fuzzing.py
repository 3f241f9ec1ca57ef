"""Damaged Produce and Fetch requests for the hand-written decoders, in Python and in C.

``CORRAL_FUZZ_SECONDS=120`` makes a long run with further seeds; ``pytest -s`` shows the number of requests.
"""

from __future__ import annotations

import os
import random
import time
from typing import TYPE_CHECKING, Any

import cramjam
import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.results import Appended
from corral.kafka.protocol.messages import data as messages
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import HEADER_BYTES, BatchHeader, pack_batch
from corral.kafka.records.compression import Codec, decompress
from corral.kafka.replication import fetch_messages
from corral.kafka.server.fetch import codec as fetch_codec
from corral.kafka.server.produce import codec as produce_codec
from tests.support.kafka.data_path import Client, Server, frame_of, in_python, in_threads
from tests.support.kafka.mutated_batches import mutated_batch
from tests.support.kafka.native_appends import append_all, state_of
from tests.support.kafka.record_batches import batch, from_producer
from tests.support.kafka.replica_cluster import TOPIC_ID, ReplicaCluster

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.timeout(3600)

SECONDS = float(os.environ.get("CORRAL_FUZZ_SECONDS", "0"))
PIECES = (
    b"",
    b"\0",
    b"\1",
    b"\x7f",
    b"\x80",
    b"\xff",
    b"\xff\xff\xff\xff",
    b"\x7f\xff\xff\xff",
    b"\xff\xff\xff\xff\x0f",
)


def seeds(quick: int, requests_each: int) -> Iterator[int]:
    """A few seeds; in a long run, as many as fit into the test's half of the time."""
    deadline = time.monotonic() + SECONDS / 2
    seed = 0
    while seed < quick or time.monotonic() < deadline:
        yield seed
        seed += 1
    print(f"{seed * requests_each} requests")


def damaged(rng: random.Random, good: bytes) -> bytes:
    out = bytearray(good)
    for _ in range(rng.randrange(1, 4)):
        at = rng.randrange(min(len(out), rng.choice((50, len(out)))) + 1)
        piece = rng.choice(PIECES) if rng.random() < 0.7 else rng.randbytes(1)
        out[at : at + rng.choice((len(piece), len(piece), len(piece), 0, 1, 1000))] = piece
    return bytes(out)


def fetch_request(rng: random.Random, version: int) -> messages.FetchRequest:
    topics = [
        messages.FetchTopic(
            topic="t" if version < fetch_codec.TOPIC_IDS else "",
            topic_id=TOPIC_ID,
            partitions=[
                messages.FetchPartition(partition=index, fetch_offset=1, partition_max_bytes=500)
                for index in range(rng.choice((1, 3)))
            ],
        )
        for _ in range(rng.choice((1, 1, 2)))
    ]
    return messages.FetchRequest(topics=topics)


def produce_request(*batches: bytes) -> messages.ProduceRequest:
    partitions = [messages.PartitionProduceData(index=index, records=data) for index, data in enumerate(batches)]
    topic = messages.TopicProduceData(name="t", topic_id=TOPIC_ID, partition_data=partitions)
    return messages.ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[topic])


def decode_both(codec: Any, declared: Any, body: bytes, version: int) -> tuple[Any, Any] | None:
    """What the hand-written and the declared decoder make of a request. None if the declared one refuses it."""
    try:
        message = declared.decode(body, version)
    except ProtocolError:
        message = None
    try:
        request = codec.read_request(memoryview(body), 0, version)
    except ProtocolError:
        assert message is None, body
        return None
    return None if message is None else (request, message)


def test_the_decoders_refuse_a_request_or_read_it_as_declared() -> None:
    for seed in seeds(2, 4000):
        rng = random.Random(seed)
        compared = 0
        for _ in range(2000):
            version = rng.choice(messages.FetchRequest.VERSIONS)
            body = fetch_request(rng, version).encode(version)
            if both := decode_both(fetch_codec, messages.FetchRequest, damaged(rng, body), version):
                declared = [(one.partition, one.fetch_offset) for topic in both[1].topics for one in topic.partitions]
                assert [(one.partition, one.offset) for one in both[0].partitions] == declared
                compared += 1
            version = rng.choice(messages.ProduceRequest.VERSIONS)
            body = produce_request(b"records").encode(version)
            if both := decode_both(produce_codec, messages.ProduceRequest, damaged(rng, body), version):
                declared = [(one.index, one.records) for topic in both[1].topic_data for one in topic.partition_data]
                assert [(one.partition, one.batch) for one in both[0].partitions] == declared
                compared += 1
        assert compared > 400


def serve(directory: Path, frames: list[bytes]) -> list[Any]:
    """The responses of a broker, and the logs that it leaves."""
    cluster = ReplicaCluster(directory)
    cluster.start(1)
    for index in range(2):
        cluster.lead(1, 0, [1], replicas=[1], index=index)
    server = Server(cluster.brokers[1])
    client = Client(server)
    results: list[Any] = []
    for frame in frames:
        if client.connection.is_closed or client.connection.is_waiting_for_broker:
            client = Client(server)
            client.connection.raw_client_id = b"c"
        client.write(frame)
        cluster.loop.run()
        results.append((client.responses(), client.connection.is_closed))
    results += [state_of(partition.log) for partition in server.broker.replicas]
    cluster.close()
    return results


def test_c_and_python_agree_on_damaged_requests(tmp_path: Path) -> None:
    for seed in seeds(2, 1000):
        rng = random.Random(seed)
        frames = []
        for number in range(1000):
            if rng.random() < 0.6:
                version = rng.choice(messages.ProduceRequest.VERSIONS)
                request = produce_request(*[mutated_batch(rng) for _ in range(rng.choice((1, 2)))])
            else:
                version = rng.choice(messages.FetchRequest.VERSIONS)
                request = fetch_request(rng, version)
            payload = frame_of(request, version, number)[4:]
            payload = damaged(rng, payload) if rng.random() < 0.6 else payload
            frames.append(len(payload).to_bytes(4) + payload)
        compiled = serve(tmp_path / f"compiled{seed}", frames)
        with in_python():
            assert serve(tmp_path / f"python{seed}", frames) == compiled, seed
        with in_threads():
            assert serve(tmp_path / f"threads{seed}", frames) == compiled, seed
        assert sum(bool(responses) for responses, _ in compiled[: len(frames)]) > 400


def follow(directory: Path, seed: int) -> list[Any]:
    """What a follower makes of responses and batches that are damaged."""
    rng = random.Random(seed)
    cluster = ReplicaCluster(directory, index_interval_bytes=200)
    cluster.start(2)
    cluster.lead(1, 0, [1, 2])
    broker = cluster.brokers[2]
    (fetcher,) = broker.fetchers._fetchers.values()
    log = broker.partition().log
    results: list[Any] = []
    for _ in range(600):
        records = bytearray()
        for number in range(rng.choice((1, 1, 2))):
            data = mutated_batch(rng) if rng.random() < 0.3 else from_producer(rng.randrange(9), b"v", b"w")
            records += (log.end_offset + 2 * number).to_bytes(8) + data[8:12] + bytes(4) + data[16:]
        result = messages.FetchPartitionData(high_watermark=log.end_offset + rng.randrange(5), records=bytes(records))
        topic = messages.FetchableTopicResponse(topic="t", topic_id=TOPIC_ID, partitions=[result])
        version = rng.choice((12, 17))
        body = messages.FetchResponse(responses=[topic]).encode(version)
        body = damaged(rng, body) if rng.random() < 0.4 else body
        try:
            response = fetch_messages.read_response(memoryview(body), 0, version)
        except ProtocolError:
            results.append(None)
            continue
        # Errors and truncation would end the replication.
        fetcher._replicate([each for each in response.partitions if is_plausible(each, log.end_offset)])
        fetcher.add(broker.partition())
        results.append((response, log.end_offset, log.high_watermark))
    assert log.end_offset > 500
    results.append(state_of(log))
    cluster.close()
    return results


def is_plausible(result: fetch_messages.FetchedRecords, end_offset: int) -> bool:
    return not result.error_code and result.diverging_epoch is None and result.start_offset < end_offset


def test_c_and_python_agree_on_damaged_responses(tmp_path: Path) -> None:
    for seed in seeds(1, 600):
        compiled = follow(tmp_path / f"compiled{seed}", seed)
        with in_python():
            assert follow(tmp_path / f"python{seed}", seed) == compiled, seed
        with in_threads():
            assert follow(tmp_path / f"threads{seed}", seed) == compiled, seed


@pytest.mark.parametrize("codec", list(Codec)[1:])
def test_the_decoders_in_c_accept_only_what_the_libraries_accept(tmp_path: Path, codec: Codec) -> None:
    for seed in seeds(1, 1500):
        rng = random.Random(seed)
        batches = []
        for _ in range(1500):
            value = b"".join(rng.randbytes(rng.choice((1, 3, 70))) * rng.choice((1, 2, 40)) for _ in range(3))
            good = batch(value, value * rng.choice((0,) * 40 + (50,)), codec=codec)
            body = good[HEADER_BYTES:]
            if codec == Codec.SNAPPY and rng.random() < 0.5:
                body = bytes(cramjam.snappy.compress_raw(decompress(codec, body)))
            batches.append((pack_batch(BatchHeader.at(good), damaged(rng, body) if rng.random() < 0.8 else body), 0))
        compiled = append_all(tmp_path / f"compiled{seed}-0", LogConfig(), batches)
        with in_python():
            assert append_all(tmp_path / f"python{seed}-0", LogConfig(), batches) == compiled, seed
        assert 300 < sum(isinstance(result, Appended) for result in compiled) < 1200


@pytest.mark.parametrize("version", [8, 12])
def test_too_many_partitions_are_refused_before_they_are_read(version: int) -> None:
    def claiming(empty: bytes, at: int, count: int) -> memoryview:
        """A request whose array of topics is at a position, with that count and nothing but zeros after it."""
        is_compact = empty[at] == 1
        size = bytearray(count.to_bytes(4) if not is_compact else b"")
        if is_compact:
            fetch_codec.primitives.write_varint(size, count + 1)
        return memoryview(empty[:at] + size + bytes(count))

    for codec, message, at in (
        (produce_codec, messages.ProduceRequest(transactional_id=None), 7 if version >= 9 else 8),
        (fetch_codec, messages.FetchRequest(), 25),
    ):
        with pytest.raises(ProtocolError, match=str(codec.ELEMENTS_MAX)):
            codec.read_request(claiming(bytes(message.encode(version)), at, codec.ELEMENTS_MAX + 1), 0, version)
