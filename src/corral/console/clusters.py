"""The clusters that a console shows, and the connections to them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral import client
from corral.client.security import read_security
from corral.console.detection import is_for_brokers as find_kind
from corral.console.errors import ConsoleError, UnavailableError
from corral.console.listings import Listings
from corral.console.members import find_members
from corral.console.messaging.addresses import find_registered, parse_addresses
from corral.console.messaging.brokers import Brokers
from corral.console.messaging.plan_runner import PlanRunner
from corral.kafka.client.properties import ClientProperties
from corral.schemas.collection import Schemas
from corral.system import timeouts
from corral.system.net.urls import parse_url
from corral.system.tls.contexts import client_context

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from corral.console.channel import Channel
    from corral.console.members import Member
    from corral.system.net.address import Address
    from corral.system.tls.contexts import Contexts

_SESSION_S: Final = 30.0
_REPLY_BYTES_MAX: Final = 512 << 20
"""The largest reply: the names of a million children."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where a cluster is. There is at least one address."""

    name: str
    coordination: str | None = None
    """``host:port,host:port/chroot`` of ZooKeeper's or Corral's servers."""
    brokers: str | None = None
    """``host:port,…`` of Kafka's or Corral's brokers."""
    admin_port: int | None = None
    """The admin port of the servers of the coordination service, if they have one."""
    unknown: tuple[str, ...] = ()
    """Addresses whose kind is found out when it is needed first."""
    client_settings: Path | None = None
    """The settings of a Java client for the coordination service: TLS and login."""
    security: ClientProperties = field(default_factory=ClientProperties)
    """How the brokers let the console in."""
    registry: str | None = None
    """The address of a schema registry, such as ``http://registry:8081``."""
    schemas: Path | None = None
    """A folder with schemas of messages: ``TOPIC.avsc``, ``TOPIC-key.avsc``, ``TOPIC.proto``."""
    admin_uses_https: bool = False
    """The admin port is asked over TLS, with the certificates of ``client_settings``."""
    kafka_connect: str | None = None
    """The URL of the REST API of a Kafka Connect worker."""

    @property
    def has_credentials(self) -> bool:
        """Whether the console logs in, or shows a certificate, at one of the services. Raises ConfigError."""
        logins: list[object] = []
        if self.kafka_connect is not None:
            logins.append(parse_url(self.kafka_connect).credentials)
        contexts: list[Contexts | None] = []
        if self.client_settings is not None:
            coordination = read_security(self.client_settings)
            logins.append(coordination.login)
            contexts.append(coordination.contexts)
        has_key = any(tls is not None and tls.has_key for tls in contexts)
        return self.security.has_credentials or has_key or any(login is not None for login in logins)


class Cluster:
    """One cluster. Connections are opened when they are needed first."""

    def __init__(self, place: Place, own: Channel | None = None) -> None:
        """``own`` leads to the service that the console runs beside."""
        self.place = place
        self._own = own
        self.listings = Listings()
        self._client: client.Client | None = None
        self._connecting = asyncio.Lock()
        self._identifying = asyncio.Lock()
        self._brokers = Brokers(place.security, self._find_brokers)
        self.plan_runner = PlanRunner(self._brokers)
        self.schemas = Schemas(place.registry, place.schemas)

    @property
    def name(self) -> str:
        return self.place.name

    async def identify(self) -> None:
        """Find out what the addresses are that a person has given. What does not answer stays unknown."""
        if not self.place.unknown:
            return
        tls = self.place.security.tls
        async with self._identifying:
            for address in self.place.unknown:
                is_for_brokers = await find_kind(address, None if tls is None else tls.current())
                if is_for_brokers is None and self.place.client_settings is not None:
                    # A port with TLS does not answer the question, and these settings are for one.
                    is_for_brokers = False
                if is_for_brokers is None:
                    continue
                rest = tuple(each for each in self.place.unknown if each != address)
                if is_for_brokers:
                    self.place = replace(self.place, unknown=rest, brokers=address)
                else:
                    self.place = replace(self.place, unknown=rest, coordination=address)

    async def coordination(self) -> client.Client:
        """A connected client of the coordination service. Raises UnavailableError."""
        address = await self._coordination_address()
        async with self._connecting:
            if self._client is None or self._client.state is client.State.CLOSED:
                self._client = await self._connect(address)
        if not self._client.state.is_connected:
            # Without this, a page would wait for as long as the session lasts.
            try:
                async with asyncio.timeout(timeouts.query_s()):
                    await self._client.connected()
            except TimeoutError:
                raise UnavailableError(f"the coordination service of {self.name} does not answer") from None
        return self._client

    @property
    def brokers(self) -> Brokers:
        """A client of the brokers. Its requests raise ClientError."""
        return self._brokers

    async def has_brokers(self) -> bool:
        """Whether the cluster has brokers, as far as is known without asking them."""
        await self.identify()
        if self.place.brokers is not None:
            return True
        try:
            # After this time the page is shown, although it is not known yet whether the cluster has brokers.
            async with asyncio.timeout(timeouts.probe_s()):
                return bool(await self._find_brokers())
        except (TimeoutError, ConsoleError, client.KeeperError):
            return False

    async def _find_brokers(self) -> list[Address]:
        await self.identify()
        if self.place.brokers is not None:
            return parse_addresses(self.place.brokers)
        return await find_registered(await self.coordination(), self.place.security.security_protocol)

    async def _coordination_address(self) -> str:
        await self.identify()
        address = self.place.coordination
        if address is None:
            if self.place.unknown:
                addresses = " or ".join(self.place.unknown)
                options = "--client-configuration (ZooKeeper) or --command-config (Kafka)"
                raise UnavailableError(f"nothing answers at {addresses}; a port with TLS needs {options}")
            raise UnavailableError(f"the console does not know a coordination service of {self.name}")
        return address

    async def members(self) -> list[Member]:
        """The servers of the coordination service. Raises UnavailableError if none is known."""
        address = await self._coordination_address()
        try:
            connected = await self.coordination()
        except UnavailableError:
            connected = None
        contexts = None
        if self.place.client_settings is not None:
            contexts = read_security(self.place.client_settings).contexts
        tls = None if contexts is None else contexts.current()
        members = await find_members(address, connected, self.place.admin_port, self._own, tls)
        if not self.place.admin_uses_https:
            return members
        admin_tls = tls or client_context()
        return [replace(member, admin_tls=admin_tls) for member in members]

    async def _connect(self, address: str) -> client.Client:
        new = client.connect(
            address,
            session_timeout=_SESSION_S,
            connect_timeout=timeouts.query_s(),
            max_reply_bytes=_REPLY_BYTES_MAX,
            properties=self.place.client_settings,
        )
        try:
            return await new.start()
        except asyncio.CancelledError:
            await new.close()
            raise
        except (client.ConnectionLoss, OSError) as error:
            await new.close()
            raise UnavailableError(f"the coordination service of {self.name} does not answer: {error}") from None

    async def close(self) -> None:
        """Close all connections."""
        await self.plan_runner.stop()
        self._brokers.close()
        # Transports close their sockets in the next iteration of the loop.
        await asyncio.sleep(0)
        if self._client is not None:
            await self._client.close()


class Clusters:
    """All clusters of a console, by name."""

    def __init__(self, places: Iterable[Place], own: Channel | None = None) -> None:
        """``own`` leads to the services of the only place, if the console runs beside them."""
        self._by_name = {place.name: Cluster(place, own) for place in places}

    def __iter__(self) -> Iterator[Cluster]:
        return iter(self._by_name.values())

    def find(self, name: str) -> Cluster:
        """The cluster with a name. Raises ConsoleError."""
        cluster = self._by_name.get(name)
        if cluster is None:
            raise ConsoleError(f"there is no cluster {name!r}", HTTPStatus.NOT_FOUND)
        return cluster

    async def close(self) -> None:
        """Close all connections."""
        for cluster in self._by_name.values():
            await cluster.close()
