"""The three ports of a member of an ensemble, as channels of its controller listener."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, TypeVar

from corral.system.net.address import Address
from corral.system.net.listeners import Listener
from corral.system.net.preamble import Channel
from corral.zookeeper.quorum.member_security import MemberSecurity
from corral.zookeeper.server.network.client_port import ClientPort

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.node.dialing import Dialer
    from corral.node.gate import Gate
    from corral.system.host import Machine
    from corral.system.tls.handshakes import Handshakes
    from corral.zookeeper.server.config import ServerConfig

P = TypeVar("P", bound=asyncio.BaseProtocol)

_DIAL_MIN_S: Final = 2.0
"""A preamble with TLS and SASL takes longer than the bare connection that the caller has allowed for."""


class _Route(Listener):
    """A channel in the place of a port."""

    def __init__(self, gate: Gate, channel: Channel, port: int) -> None:
        self.port = port
        self._gate = gate
        self._channel = channel

    async def serve(self, factory: Callable[[], asyncio.BaseProtocol], handshakes: Handshakes | None = None) -> None:
        self._gate.routes[self._channel] = factory

    def stop_reading(self) -> None:
        self._gate.routes.pop(self._channel, None)

    def close_now(self) -> None:
        self.stop_reading()

    async def wait_closed(self) -> None:
        """Each protocol's owner closes its connections."""


class MemberChannels(MemberSecurity):
    """Elections and learners. The gate and the dialer secure them."""

    def __init__(self, config: ServerConfig, gate: Gate, dialer: Dialer, machine: Machine) -> None:
        super().__init__(config.quorum, config.quorum_tls, machine)
        self._gate = gate
        self._dialer = dialer

    async def listen(self, host: str | None, port: int, *, for_elections: bool) -> Listener:
        return _Route(self._gate, _channel(for_elections=for_elections), port)

    async def dial(
        self, factory: Callable[[], P], host: str, port: int, *, timeout_s: float, for_elections: bool = False
    ) -> tuple[asyncio.Transport, P]:
        channel = _channel(for_elections=for_elections)
        preamble, _ = await self._dialer.open(Address(host, port), channel, max(timeout_s, _DIAL_MIN_S))
        protocol = factory()
        preamble.hand_over(protocol)
        return preamble.transport, protocol


def _channel(*, for_elections: bool) -> Channel:
    return Channel.ELECTION if for_elections else Channel.LEARNER


class ClientChannel(ClientPort):
    """Brokers and tools."""

    def __init__(self, config: ServerConfig, gate: Gate, machine: Machine) -> None:
        super().__init__(config, machine)
        self._gate = gate

    async def open(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._listener = _Route(self._gate, Channel.CLIENT, self.port)
        self._gate.serves_clients = lambda: self.server is not None and self.server.serving
        await self._listener.serve(self.accept)

    def move(self, host: str | None, port: int) -> None:
        """``listeners`` decides where the node listens."""
