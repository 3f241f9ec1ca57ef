"""A client for the brokers of one cluster: it finds the right broker for a request, and explains errors."""

from __future__ import annotations

import asyncio
import ssl
import time
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar, cast

from corral.console.errors import ConsoleError, UnavailableError
from corral.kafka.client.connection import AuthenticationFailedError, BrokerConnection, response_of
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataRequestTopic, MetadataResponse
from corral.kafka.protocol.messages.groups import FindCoordinatorRequest, FindCoordinatorResponse

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from corral.console.messaging.client_security import ClientSecurity
    from corral.kafka.client.connection import Done
    from corral.kafka.protocol.messages.cluster import MetadataResponseTopic
    from corral.kafka.protocol.schema import Message

T = TypeVar("T")

CLIENT_ID: Final = "corral-console"
TIMEOUT_S: Final = 30.0
_CONNECT_S: Final = 5.0
_METADATA_S: Final = 2.0
"""Screens that are opened one after the other share what the brokers have said."""
_METADATA_SHARE: Final = 0.05
"""Reading the metadata of very many topics takes at most this part of the time."""
_LEARNING_S: Final = 5.0
"""A change is reported as done after this time, even if a broker does not know it yet."""
_LEARNING_CHECK_S: Final = 0.05
_RETRIES: Final = 20
_RETRY_S: Final = 0.25
_DEFAULT_PORT: Final = 9092
_GROUP: Final = 0
"""Kind of coordinator: that of a group."""


class Address(NamedTuple):
    """Where a broker listens."""

    host: str
    port: int


class Brokers:
    """The brokers of a cluster. Connections are opened when they are needed."""

    def __init__(
        self, name: str, find_addresses: Callable[[], Awaitable[list[Address]]], security: ClientSecurity
    ) -> None:
        """``find_addresses`` returns the brokers to ask first."""
        self._security = security
        self._name = name
        self._find_addresses = find_addresses
        self._connections: dict[Address, BrokerConnection] = {}
        self._locks: dict[Address, asyncio.Lock] = {}
        self._metadata: tuple[float, MetadataResponse] | None = None
        """What the brokers have said, and until when that is taken as true."""
        self._reading_metadata = asyncio.Lock()

    async def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()
        await asyncio.sleep(0)

    async def open(self, address: Address) -> BrokerConnection:
        """A new connection, which the caller has to close. Raises UnavailableError."""
        try:
            async with asyncio.timeout(_CONNECT_S):
                return await BrokerConnection.open(
                    *address, CLIENT_ID, timeout_s=TIMEOUT_S, login=self._security.login, tls=self._security.tls
                )
        except AuthenticationFailedError as error:
            raise UnavailableError(str(error)) from None
        except ssl.SSLError as error:
            raise UnavailableError(f"no TLS with the broker {address.host}:{address.port}: {error}") from None
        except OSError as error:
            reason = "it takes too long" if isinstance(error, TimeoutError) else error.strerror or str(error)
            raise UnavailableError(f"the broker {address.host}:{address.port} does not answer: {reason}") from None

    async def _connect(self, address: Address) -> BrokerConnection:
        async with self._locks.setdefault(address, asyncio.Lock()):
            connection = self._connections.get(address)
            if connection is None or connection.is_lost:
                connection = self._connections[address] = await self.open(address)
            return connection

    async def _connect_any(self) -> BrokerConnection:
        known = [] if self._metadata is None else self._metadata[1].brokers
        # Always the same one first: brokers learn of changes at different times.
        known = sorted(known, key=lambda each: each.node_id)
        addresses = [Address(each.host, each.port) for each in known]
        addresses += [each for each in await self._find_addresses() if each not in addresses]
        reason: UnavailableError | None = None
        for address in addresses:
            try:
                return await self._connect(address)
            except UnavailableError as error:
                reason = error
        raise reason or UnavailableError(f"the console does not know a broker of {self._name}")

    async def metadata(self, *, is_new: bool = False) -> MetadataResponse:
        """Brokers, topics and partitions. With ``is_new`` the brokers are asked in any case."""
        async with self._reading_metadata:
            start = time.monotonic()
            if not is_new and self._metadata is not None and start < self._metadata[0]:
                return self._metadata[1]
            request = MetadataRequest(topics=None, allow_auto_topic_creation=False)
            found = await ask(await self._connect_any(), request, MetadataResponse)
            now = time.monotonic()
            self._metadata = now + max(_METADATA_S, (now - start) / _METADATA_SHARE), found
            return found

    def forget_metadata(self) -> None:
        """Ask again the next time, because something was changed."""
        if self._metadata is not None:
            self._metadata = 0.0, self._metadata[1]

    async def topic(self, name: str) -> MetadataResponseTopic:
        """One topic as it is now. Raises ConsoleError if there is none."""
        topics = [MetadataRequestTopic(name=name)]
        request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
        (found,) = (await ask(await self._connect_any(), request, MetadataResponse)).topics
        if found.error_code not in (ErrorCode.NONE, ErrorCode.LEADER_NOT_AVAILABLE):
            raise ConsoleError(explain(found.error_code, f"topic {name}"), 404)
        found.partitions.sort(key=lambda each: each.partition_index)
        return found

    async def wait_until_known(self, is_known: Callable[[], Awaitable[bool]]) -> None:
        """Wait until a change shows in what brokers answer.

        The controller takes a change, and the other brokers learn of it a moment later. The page asks any of them next.
        """
        self.forget_metadata()
        end_s = time.monotonic() + _LEARNING_S
        while not await is_known() and time.monotonic() < end_s:
            await asyncio.sleep(_LEARNING_CHECK_S)

    async def has_topic(self, name: str, partitions: int = 0) -> bool:
        """Whether there is a topic, with at least that number of partitions."""
        try:
            return len((await self.topic(name)).partitions) >= partitions
        except ConsoleError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return False

    async def address(self, broker: int) -> Address:
        """Where a broker listens. Raises UnavailableError if it does not run."""
        for each in (await self.metadata()).brokers:
            if each.node_id == broker:
                return Address(each.host, each.port)
        raise UnavailableError(f"the broker {broker} does not run")

    async def ask(self, broker: int, request: Message, answer: type[T]) -> T:
        """Ask one broker."""
        return await ask(await self._connect(await self.address(broker)), request, answer)

    async def ask_any(self, request: Message, answer: type[T]) -> T:
        """Ask a broker that answers."""
        return await ask(await self._connect_any(), request, answer)

    async def ask_controller(self, request: Message, answer: type[T]) -> T:
        """Ask the broker that takes changes of topics."""
        return await self.ask((await self.metadata()).controller_id, request, answer)

    async def ask_all(self, request: Message, answer: type[T]) -> dict[int, T | ConsoleError]:
        """Ask every broker that runs. Those that do not answer have an error."""

        async def one(broker: int) -> T | ConsoleError:
            try:
                return await self.ask(broker, request, answer)
            except ConsoleError as error:
                return error

        brokers = [each.node_id for each in (await self.metadata()).brokers]
        return dict(zip(brokers, await asyncio.gather(*map(one, brokers)), strict=True))

    async def coordinator(self, group: str) -> int:
        """The broker that coordinates a group."""
        request = FindCoordinatorRequest(key_type=_GROUP, coordinator_keys=[group])
        for _ in range(_RETRIES):
            (first,) = (await self.ask_any(request, FindCoordinatorResponse)).coordinators
            if first.error_code != ErrorCode.COORDINATOR_NOT_AVAILABLE:
                break
            await asyncio.sleep(_RETRY_S)
        check(first.error_code, f"the coordinator of the group {group}", first.error_message)
        return first.node_id


async def ask(
    connection: BrokerConnection, request: Message, answer: type[T], prepare: Callable[[T], None] | None = None
) -> T:
    """Send a request, and wait for its answer. Raises ConsoleError.

    ``prepare`` gets the answer at once. Records in it have to be copied then, because the next answer overwrites them.
    """
    if connection.version(type(request)) < 0:
        raise ConsoleError("the brokers of this cluster do not know this request: they are too old for it")

    def send(done: Done) -> None:
        def prepared(found: Message | None) -> None:
            if prepare is not None and found is not None:
                prepare(cast("T", found))
            done(found)

        connection.send(request, prepared)

    try:
        found = await response_of(send)
    except ValueError as error:
        raise ConsoleError(f"the brokers are too old for this, which needs Kafka 3.0 or newer: {error}") from None
    if found is None:
        raise UnavailableError("the broker has closed the connection, or has not answered in time")
    return cast("T", found)


def explain(code: int, subject: str, message: str | None = None) -> str:
    """An error in words: those of the broker if it has sent some."""
    from confluent_kafka import KafkaError

    try:
        name = ErrorCode(code).name
    except ValueError:
        return f"{subject}: {message or 'unknown error'} ({code})"
    text = message or str(KafkaError(code).str()).removeprefix("Broker: ")
    return f"{subject}: {text.rstrip('.')} ({name})"


def check(code: int, subject: str, message: str | None = None) -> None:
    """Raise ConsoleError if a broker has refused something."""
    if code:
        raise ConsoleError(explain(code, subject, message), 409)


def by_leader(places: Iterable[tuple[str, int]], metadata: MetadataResponse) -> dict[int, dict[str, list[int]]]:
    """Partitions by the broker that leads them, and by topic. Those without a leader are left out."""
    leaders: dict[tuple[Any, int], int] = {
        (topic.name, partition.partition_index): partition.leader_id
        for topic in metadata.topics
        for partition in topic.partitions
    }
    found: dict[int, dict[str, list[int]]] = {}
    for topic, partition in places:
        leader = leaders.get((topic, partition), -1)
        if leader >= 0:
            found.setdefault(leader, {}).setdefault(topic, []).append(partition)
    return found
