"""Connections to the brokers of one cluster, for requests that librdkafka does not have or is too slow for."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from corral.kafka.client.connection import AuthenticationFailedError, BrokerConnection
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataRequestTopic, MetadataResponse
from corral.kafka.protocol.messages.data import FetchRequest, ProduceRequest
from corral.kafka.protocol.messages.groups import FindCoordinatorRequest, FindCoordinatorResponse
from corral.kafka.protocol.messages.offsets import OffsetCommitRequest, OffsetFetchRequest
from corral.kafka.protocol.messages.transactions import AddPartitionsToTxnRequest, EndTxnRequest
from corral.move.endpoints import TIMEOUT_S, MoveError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from corral.kafka.protocol.schema import Message
    from corral.move.endpoints import Endpoint

__all__ = [
    "CLIENT_ID",
    "GROUP",
    "PASSING",
    "TRANSACTION",
    "LinkError",
    "Links",
    "Place",
    "patiently",
    "say",
    "with_links",
]

A = TypeVar("A", bound="Message")
T = TypeVar("T")

CLIENT_ID: Final = "corral-move"
_DEFAULT_PORT: Final = 9092
_RETRY_S: Final = 0.02
_AGAIN_S: Final = 0.1
_KNOWS_SEVERAL_KEYS: Final = 4
GROUP: Final = 0
TRANSACTION: Final = 1
"""Kafka's numbers for what a broker coordinates."""
_VERSIONS_MAX: Final = {
    # Later versions name topics by their ids.
    FetchRequest: 12,
    OffsetCommitRequest: 9,
    # Later versions ask for several groups at once.
    OffsetFetchRequest: 7,
    # From version 12 on the broker would add partitions to the transaction by itself, and change the epoch at its end.
    ProduceRequest: 11,
    EndTxnRequest: 4,
    # Later versions are for brokers.
    AddPartitionsToTxnRequest: 3,
}
PASSING: Final = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_CONTROLLER,
    ErrorCode.NOT_COORDINATOR,
}
"""Errors after which the same request is sent again a moment later."""


class Place(NamedTuple):
    """Where a broker listens."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class LinkError(Exception):
    """A broker is away, or is not responsible any more. The work can begin again in a moment."""


async def patiently(work: Callable[[], Awaitable[T]]) -> T:
    """Do something that may be done twice, again and again while brokers are away. Raises LinkError, MoveError."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return await work()
        except LinkError:
            if time.monotonic() > deadline_s:
                raise
        await asyncio.sleep(_AGAIN_S)


def with_links(endpoint: Endpoint, work: Callable[[Links], Awaitable[T]]) -> T:
    """Run idempotent work from blocking code, with retries while brokers are away. Raises LinkError, MoveError."""

    async def attempt() -> T:
        links = Links(endpoint)
        try:
            return await work(links)
        finally:
            links.close()

    return asyncio.run(patiently(attempt))


def say(code: int, message: str | None = None) -> str:
    """An error of a broker as a text."""
    try:
        name = ErrorCode(code).name
    except ValueError:
        name = f"error {code}"
    return f"{message.rstrip('.')} ({name})" if message else name


class Links:
    """Opened when they are needed. A broker answers the requests of one connection in order."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._connections: dict[Place, BrokerConnection] = {}

    @property
    def address(self) -> str:
        """The bootstrap servers, for messages."""
        return self._endpoint.address

    def close(self) -> None:
        """End all connections."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    async def ask(self, place: Place, request: Message, answer: type[A]) -> A:
        """The answer of one broker. Raises LinkError, MoveError."""
        return await self.ask_encoded(place, request, answer.decode)

    async def ask_encoded(self, place: Place, request: Message, read: Callable[[memoryview, int, int], A]) -> A:
        """What ``read`` makes of the answer's body. It gets the bytes, the version and the position of the body."""
        connection = await self.connect(place)
        known = connection.version(type(request))
        if known < 0:
            raise MoveError(f"the broker {place} does not know {type(request).__name__}")
        version = min(known, _VERSIONS_MAX.get(type(request), known))
        is_flexible = version in request.FLEXIBLE
        out = connection.begin(is_flexible=is_flexible)
        request.write(out, version)
        answered: asyncio.Future[A | None] = asyncio.get_running_loop().create_future()

        def done(found: A | None) -> None:
            if not answered.done():
                answered.set_result(found)

        connection.send_encoded(
            out,
            request.API_KEY,
            version,
            lambda data, position, version: read(data, version, position),
            done,
            is_flexible=is_flexible,
        )
        found = await answered
        if found is None:
            raise LinkError(f"the connection to the broker {place} was lost")
        return found

    async def metadata(self, topics: Iterable[str] | None = (), broker: Place | None = None) -> MetadataResponse:
        """The brokers, the cluster's id, and some topics with their leaders; None: all topics."""
        asked = None if topics is None else [MetadataRequestTopic(name=name) for name in topics]
        request = MetadataRequest(topics=asked, allow_auto_topic_creation=False)
        return await self.ask(broker or await self._first(), request, MetadataResponse)

    async def ask_controller(self, request: Message, answer: type[A]) -> A:
        """The answer of the controller. With KRaft, any broker passes the request on."""
        found = await self.metadata()
        places = {each.node_id: Place(each.host, each.port) for each in found.brokers}
        place = places.get(found.controller_id)
        if place is None:
            raise LinkError(f"{self._endpoint.address} has no controller at the moment")
        return await self.ask(place, request, answer)

    async def leaders(self, topics: Iterable[str]) -> dict[tuple[str, int], Place]:
        """The broker that leads each partition; a partition without a leader is missing."""
        found = await self.metadata(sorted(set(topics)))
        brokers = {each.node_id: Place(each.host, each.port) for each in found.brokers}
        return {
            (topic.name or "", each.partition_index): brokers[each.leader_id]
            for topic in found.topics
            for each in topic.partitions
            if each.leader_id in brokers
        }

    async def coordinator(self, kind: int, name: str) -> Place:
        """The broker that coordinates a group, or the transactions of a producer. Raises LinkError, MoveError."""
        deadline = asyncio.get_running_loop().time() + TIMEOUT_S
        while True:
            place = await self._first()
            connection = await self.connect(place)
            if connection.version(FindCoordinatorRequest) >= _KNOWS_SEVERAL_KEYS:
                request = FindCoordinatorRequest(coordinator_keys=[name], key_type=kind)
                answer = await self.ask(place, request, FindCoordinatorResponse)
                found = answer.coordinators[0]
                code, message, place = found.error_code, found.error_message, Place(found.host, found.port)
            else:
                request = FindCoordinatorRequest(key=name, key_type=kind)
                answer = await self.ask(place, request, FindCoordinatorResponse)
                code, message, place = answer.error_code, answer.error_message, Place(answer.host, answer.port)
            if not code:
                return place
            if code not in PASSING:
                raise MoveError(f"{self._endpoint.address}: {say(code, message)}")
            if asyncio.get_running_loop().time() > deadline:
                raise LinkError(f"{self._endpoint.address} has no coordinator for {name} at the moment")
            await asyncio.sleep(_RETRY_S)

    async def _first(self) -> Place:
        """A broker that is connected already, or one of those that the user named."""
        for place, connection in self._connections.items():
            if not connection.is_lost and not connection.is_ending:
                return place
        failure: LinkError | None = None
        for text in self._endpoint.address.split(","):
            host, _, port = text.strip().rpartition("://")[2].rpartition(":")
            place = Place(host.strip("[]"), int(port)) if host and port.isdecimal() else Place(port, _DEFAULT_PORT)
            try:
                await self.connect(place)
            except LinkError as error:
                failure = error
            else:
                return place
        assert failure is not None
        raise failure

    async def connect(self, place: Place) -> BrokerConnection:
        """The connection to a broker. Raises LinkError, MoveError."""
        connection = self._connections.get(place)
        if connection is None or connection.is_lost or connection.is_ending:
            login, tls = self._endpoint.login, self._endpoint.tls
            try:
                connection = await BrokerConnection.open(*place, CLIENT_ID, timeout_s=TIMEOUT_S, login=login, tls=tls)
            except AuthenticationFailedError as error:
                raise MoveError(str(error)) from error
            except OSError as error:
                text = str(error) or "it does not answer"
                raise LinkError(f"no connection to the broker {place}: {text}") from error
            self._connections[place] = connection
        return connection
