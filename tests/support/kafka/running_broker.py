"""A broker and its coordination service on the test's event loop, and a client that speaks the declared messages."""

from __future__ import annotations

import asyncio
import itertools
import struct
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.messages.data import (
    FetchPartition,
    FetchPartitionData,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from corral.kafka.protocol.messages.topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from corral.kafka.protocol.schema import Message
from corral.kafka.records.batch import BatchHeader, Record, build_batch, read_records
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.ops.processes.broker_services import make_services

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Coroutine
    from pathlib import Path

    from corral.services import Services

PATIENCE_S: Final = 90.0
KEEPS_RECORDS: Final = {"log.initial.task.delay.ms": 86_400_000}
"""The tests' records are from 1970. The first retention would delete them under a test that takes over 30 s."""
R = TypeVar("R", bound=Message)


@asynccontextmanager
async def running_broker(directory: Path, **settings: object) -> AsyncIterator[Services]:
    """``settings`` are keys of server.properties with underscores."""
    keys = KEEPS_RECORDS | {name.replace("_", "."): value for name, value in settings.items()}
    overrides = tuple(f"{key}={value}" for key, value in keys.items())
    request = BrokerArguments(port=0, data_dir=str(directory), zookeeper_port=0, overrides=overrides)
    services = make_services(request.read().config, request)
    await services.start()
    try:
        yield services
    finally:
        await services.stop()


class KafkaConnection:
    """One connection. Requests may be sent before earlier ones are answered."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._numbers = itertools.count(1)

    @classmethod
    async def open(cls, services: Services) -> Self:
        assert services.broker is not None
        return await cls.connect(services.broker.port)

    @classmethod
    async def connect(cls, port: int) -> Self:
        return cls(*await asyncio.open_connection("127.0.0.1", port))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self.writer.get_extra_info("sslcontext"):
            # An orderly close of TLS waits for the other side, and the test's event loop may end first.
            self.writer.transport.abort()
        else:
            self.writer.close()

    def send(self, request: Message, version: int) -> int:
        """Returns the correlation id."""
        number = next(self._numbers)
        flexible = version in request.FLEXIBLE
        head = struct.pack(">hhih", request.API_KEY, version, number, 4) + b"test" + (b"\0" if flexible else b"")
        body = head + bytes(request.encode(version))
        self.writer.write(len(body).to_bytes(4) + body)
        return number

    async def receive(self, request: Message, version: int, number: int) -> Any:
        size = int.from_bytes(await asyncio.wait_for(self.reader.readexactly(4), PATIENCE_S))
        data = await asyncio.wait_for(self.reader.readexactly(size), PATIENCE_S)
        assert int.from_bytes(data[:4]) == number
        has_tags = version in request.FLEXIBLE and request.API_KEY != 18
        return APIS[request.API_KEY].response.decode(data, version, 5 if has_tags else 4)

    async def ask(self, request: Message, version: int) -> Any:
        return await self.receive(request, version, self.send(request, version))

    async def create_topic(self, name: str, partitions: int = 1, **configs: object) -> None:
        """``configs`` are keys of topics with underscores."""
        wanted = [CreatableTopicConfig(name=key.replace("_", "."), value=str(value)) for key, value in configs.items()]
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=1, configs=wanted)
        response = await self.ask(CreateTopicsRequest(topics=[topic], timeout_ms=120_000), 4)
        assert response.topics[0].error_code == 0, response

    async def produce(
        self, topic: str, *values: bytes, partition: int = 0, acks: int = -1, version: int = 9, timestamp: int = 1000
    ) -> PartitionProduceResponse:
        request = produce_request(topic, *values, partition=partition, acks=acks, timestamp=timestamp)
        response: ProduceResponse = await self.ask(request, version)
        return response.responses[0].partition_responses[0]

    async def fetch(self, topic: str, offset: int = 0, **fields: Any) -> FetchPartitionData:
        response: FetchResponse = await self.ask(fetch_request(topic, offset, **fields), 11)
        return response.responses[0].partitions[0]

    async def is_closed(self) -> bool:
        try:
            return await asyncio.wait_for(self.reader.read(1), PATIENCE_S) == b""
        except ConnectionResetError:
            return True


def produce_request(
    topic: str, *values: bytes, partition: int = 0, acks: int = -1, timestamp: int = 1000
) -> ProduceRequest:
    batch = build_batch(Record(offset, timestamp + offset, b"key", value) for offset, value in enumerate(values))
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=partition, records=batch)])
    return ProduceRequest(acks=acks, timeout_ms=60_000, topic_data=[data])


def fetch_request(
    topic: str, offset: int = 0, partition: int = 0, partition_max_bytes: int = 1 << 20, **fields: Any
) -> FetchRequest:
    wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=partition_max_bytes)
    fields = {"max_wait_ms": 0, "min_bytes": 1, **fields}
    return FetchRequest(topics=[FetchTopic(topic=topic, partitions=[wanted])], **fields)


def values_of(fetched: FetchPartitionData) -> list[tuple[int, bytes | None]]:
    """Offsets and values of all records."""
    data = memoryview(fetched.records or b"")
    found: list[tuple[int, bytes | None]] = []
    while data:
        header = BatchHeader.at(data)
        found += [(record.offset, record.value) for record in read_records(data[: header.size])]
        data = data[header.size :]
    return found


def run(test: Coroutine[Any, Any, None]) -> None:
    asyncio.run(test)
