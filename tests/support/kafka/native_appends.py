"""Produce requests and appends, to compare the C extension with Python."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.protocol.messages import data as messages
from corral.kafka.records.budget import Budget
from corral.kafka.replication.partition import Partition
from corral.kafka.server.metrics.requests import RequestMetrics
from corral.kafka.server.produce import codec as produce_codec
from corral.kafka.server.produce import handler as produce

if TYPE_CHECKING:
    from pathlib import Path


def state_of(log: PartitionLog) -> Any:
    """What the log holds, in memory and on the disk."""
    log.flush()
    producers = {
        key: (each.epoch, each.last_timestamp, each.transaction_start, each.batches) for key, each in log.producers
    }
    segments = [(each.base_offset, each.size, each.largest_timestamp, each.first_timestamp) for each in log.segments]
    files = {path.name: path.read_bytes() for path in log.directory.iterdir()}
    return log.end_offset, log.high_watermark, producers, segments, files


def append_all(directory: Path, config: LogConfig, batches: list[tuple[bytes, int]]) -> list[Any]:
    log = PartitionLog.open(directory, config, now_ms=0)
    results: list[Any] = []
    for each, epoch in batches:
        try:
            results.append(log.append(bytearray(each), leader_epoch=epoch, now_ms=5000))
        except AppendError as error:
            results.append((error.code, error.message))
    results.append(state_of(log))
    log.close()
    return results


class Producer:
    """What ``produce`` needs of a broker and a connection; the partitions are real."""

    def __init__(self, directory: Path, partitions: int) -> None:
        self.partitions = [
            Partition("t", index, bytes(16), PartitionLog.open(directory / f"t-{index}", now_ms=0), 1)
            for index in range(partitions)
        ]
        for each in self.partitions:
            each.leader = 1
            each.leader_epoch = 0
            each.replicas = each.isr = (1,)
        topics = {"t": dict(enumerate(self.partitions))}
        self.context: Any = SimpleNamespace(
            throttling=SimpleNamespace(is_active=False),
            authorizer=None,
            replicas=SimpleNamespace(topics=topics, find=lambda topic, index: topics.get(topic, {}).get(index)),
            clock=SimpleNamespace(wall_ms=lambda: 5000),
            batch_work=SimpleNamespace(budget=Budget()),
            request_times=RequestMetrics(),
        )
        self.connection: Any = SimpleNamespace(patterns={}, pattern_ends=[])

    def learn(self, frame: bytes, version: int) -> None:
        payload = memoryview(frame)[4:]
        request = produce_codec.read_request(payload, REQUEST_HEADER_BYTES[version >= 9], version)
        found = produce_codec.find_pattern(payload, request, version)
        assert found is not None
        position, pattern = found
        self.connection.patterns[bytes(payload[produce.PATTERN_START : position])] = pattern._replace(topic="t")
        if position not in self.connection.pattern_ends:
            self.connection.pattern_ends.append(position)

    def produce(self, sent: bytes) -> tuple[int, bytes]:
        """The answers to the first requests that are like earlier ones, and where the first other one begins."""
        data = memoryview(bytearray(sent))
        position, answers = 0, b""
        while len(sent) - position >= 4:
            done, answer = produce.produce_run(self.context, self.connection, data, position, len(sent))
            position, answers = done, answers + (answer or b"")
            size = int.from_bytes(sent[position : position + 4])
            if not 12 < size <= len(sent) - position - 4 or sent[position + 4 : position + 6] != b"\0\0":
                break
            again = produce.produce_again(self.context, self.connection, data, position + 4, position + 4 + size)
            if not isinstance(again, bytes):
                break
            answers += again
            position += 4 + size
        return position, answers


REQUEST_HEADER_BYTES = {False: 8 + 2 + 1, True: 8 + 2 + 1 + 1}
"""API key, version, correlation id, client id; since version 9 with tags."""


def make_request(version: int, partition: int, records: bytes, correlation_id: int) -> bytes:
    request = messages.ProduceRequest(
        transactional_id=None,
        acks=-1,
        timeout_ms=1000,
        topic_data=[
            messages.TopicProduceData(
                name="" if version >= 13 else "t",
                topic_id=bytes(16),
                partition_data=[messages.PartitionProduceData(index=partition, records=records)],
            )
        ],
    )
    head = b"\0\0" + version.to_bytes(2) + correlation_id.to_bytes(4) + b"\0\1c" + b"\0" * (version >= 9)
    payload = head + request.encode(version)
    return len(payload).to_bytes(4) + payload
