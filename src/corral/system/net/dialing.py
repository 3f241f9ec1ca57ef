"""The one place where servers connect to each other: at any address of a host name, within one time limit."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar, cast

if TYPE_CHECKING:
    import ssl
    from collections.abc import Awaitable, Callable

P = TypeVar("P", bound=asyncio.BaseProtocol)
Secure: TypeAlias = "Callable[[Callable[[], P], str, int, ssl.SSLContext, str], Awaitable[tuple[asyncio.Transport, P]]]"


async def dial(
    factory: Callable[[], P],
    host: str,
    port: int,
    *,
    timeout_s: float,
    tls: ssl.SSLContext | None = None,
    secure: Secure[P] | None = None,
    peer: tuple[Any, ...] | None = None,
) -> tuple[asyncio.Transport, P]:
    """Connect to the first address of ``host`` that answers. Raises OSError, of which TimeoutError is one.

    With ``tls`` the connection is secured. If the context checks names, the certificate must have the name ``host``.
    ``secure`` then replaces :func:`connect`. ``peer`` is the socket address of an earlier connection to the host, which
    is used without a lookup.

    Each address gets an equal share of the time that is left: one whose network drops packets cannot use up all of it.
    ConnectionRefusedError means that the program does not run: at least one address refused, and none was silent.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    addresses = [peer] if peer else await _look_up(host, port, deadline)
    errors: list[OSError] = []
    for tried, (ip, _, *scope) in enumerate(addresses):
        # A link-local IPv6 address is complete only with its interface, which comes apart from it.
        place = f"{ip}%{scope[1]}" if len(scope) == 2 and scope[1] else str(ip)
        share_s = (deadline - loop.time()) / (len(addresses) - tried)
        try:
            async with asyncio.timeout(share_s):
                if tls is not None and secure is not None:
                    return await secure(factory, place, port, tls, host)
                return await connect(factory, place, port, tls, host)
        except OSError as error:
            errors.append(error)
    for kind in (TimeoutError, ConnectionRefusedError, OSError):
        for failure in errors:
            if isinstance(failure, kind):
                raise failure
    raise socket.gaierror(socket.EAI_NONAME, f"{host} has no address")


async def _look_up(host: str, port: int, deadline: float) -> list[tuple[Any, ...]]:
    try:
        async with asyncio.timeout_at(deadline):
            found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise socket.gaierror(socket.EAI_NONAME, f"{host!r} cannot be the name of a host") from error
    return list(dict.fromkeys(address for *_, address in found))


async def connect(
    factory: Callable[[], P], ip: str, port: int, tls: ssl.SSLContext | None, name: str
) -> tuple[asyncio.Transport, P]:
    """Connect to one address of the host ``name``. Raises OSError. If it is cancelled, nothing stays open."""
    loop = asyncio.get_running_loop()
    if tls is None:
        return await loop.create_connection(factory, ip, port)
    protocol = factory()
    securing = _Securing(protocol)
    try:
        transport, _ = await loop.create_connection(lambda: securing, ip, port, ssl=tls, server_hostname=name)
    except BaseException:
        # After the handshake the loop closes in order, and would wait for the server even beyond its own end.
        if securing.transport is not None:
            with suppress(AttributeError):  # Python 3.11 cannot abort a transport that was closed twice.
                securing.transport.abort()
        raise
    return transport, protocol


class _Securing(asyncio.Protocol):
    """Stands in for a protocol during the handshake, to learn the transport."""

    def __init__(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self.transport = cast("asyncio.Transport", transport)
        transport.set_protocol(self._protocol)
        self._protocol.connection_made(transport)
