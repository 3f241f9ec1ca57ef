"""Damaged Produce and Fetch requests for the hand-written decoders, in Python and in C.

``CORRAL_FUZZ_SECONDS=120`` makes a long run with further seeds; ``pytest -s`` shows the number of requests.
"""

from __future__ import annotations

import os
import random
import time
from typing import TYPE_CHECKING, Any

import pytest

from corral.kafka.log import partition_log
from corral.kafka.protocol.messages import data as messages
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records import summary
from corral.kafka.server.fetch import codec as fetch_codec
from corral.kafka.server.produce import codec as produce_codec
from corral.kafka.server.produce import handler as produce
from tests.support.kafka.mutated_batches import mutated_batch
from tests.support.kafka.native_appends import REQUEST_HEADER_BYTES, Producer, make_request, state_of
from tests.support.kafka.odd_batches import packed, record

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


def fetch_body(rng: random.Random, version: int) -> bytes:
    topics = [
        messages.FetchTopic(
            topic="t" if version < fetch_codec.TOPIC_IDS else "",
            partitions=[
                messages.FetchPartition(partition=index, fetch_offset=7) for index in range(rng.choice((1, 3)))
            ],
        )
        for _ in range(rng.choice((1, 1, 2)))
    ]
    return bytes(messages.FetchRequest(topics=topics).encode(version))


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
            if both := decode_both(fetch_codec, messages.FetchRequest, damaged(rng, fetch_body(rng, version)), version):
                declared = [(one.partition, one.fetch_offset) for topic in both[1].topics for one in topic.partitions]
                assert [(one.partition, one.offset) for one in both[0].partitions] == declared
                compared += 1
            version = rng.choice(messages.ProduceRequest.VERSIONS)
            body = make_request(version, 0, b"records", 0)[4 + REQUEST_HEADER_BYTES[version >= 9] :]
            if both := decode_both(produce_codec, messages.ProduceRequest, damaged(rng, body), version):
                declared = [(one.index, one.records) for topic in both[1].topic_data for one in topic.partition_data]
                assert [(one.partition, one.batch) for one in both[0].partitions] == declared
                compared += 1
        assert compared > 400


def serve(directory: Path, version: int, frames: list[bytes]) -> list[Any]:
    """The responses of the fast paths, and the log that they leave."""
    producer = Producer(directory, partitions=1)
    producer.learn(make_request(version, 0, packed(record(0)), 0), version)
    results = [producer.produce(frame) for frame in frames] + [state_of(producer.partitions[0].log)]
    producer.partitions[0].log.release()
    return results


def test_the_fast_paths_agree_on_damaged_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for seed in seeds(4, 500):
        rng = random.Random(seed)
        version = (7, 9, 12, 13)[seed % 4]
        frames = []
        for number in range(500):
            payload = make_request(version, 0, mutated_batch(rng), number)[4:]
            payload = damaged(rng, payload) if rng.random() < 0.6 else payload
            frames.append(len(payload).to_bytes(4) + payload)
        compiled = serve(tmp_path / f"compiled{seed}", version, frames)
        with monkeypatch.context() as patch:
            patch.setattr(produce, "_produce", None)
            patch.setattr(partition_log, "_append", None)
            patch.setattr(summary, "_summarize", summary.summarize_in_python)
            assert serve(tmp_path / f"python{seed}", version, frames) == compiled, seed
        assert sum(bool(response) for _, response in compiled[:-1]) > 30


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
