"""The one place where servers connect to each other: at any address of a host name, within one time limit."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable

P = TypeVar("P", bound=asyncio.BaseProtocol)


async def dial(
    factory: Callable[[], P], host: str, port: int, *, timeout_s: float, tls: ssl.SSLContext | None = None
) -> tuple[asyncio.Transport, P]:
    """Connect to the first address of ``host`` that answers. Raises OSError, of which TimeoutError is one.

    With ``tls`` the connection is secured. If the context checks names, the certificate must have the name ``host``.

    Each address gets an equal share of the time that is left: one whose network drops packets cannot use up all of it.
    ConnectionRefusedError means that the program does not run: at least one address refused, and none was silent.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    try:
        async with asyncio.timeout_at(deadline):
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise socket.gaierror(socket.EAI_NONAME, f"{host!r} cannot be the name of a host") from error
    addresses = list(dict.fromkeys(address for *_, address in found))
    errors: list[OSError] = []
    for tried, (ip, _, *scope) in enumerate(addresses):
        # A link-local IPv6 address is complete only with its interface, which comes apart from it.
        place = f"{ip}%{scope[1]}" if len(scope) == 2 and scope[1] else str(ip)
        share_s = (deadline - loop.time()) / (len(addresses) - tried)
        try:
            async with asyncio.timeout(share_s):
                if tls is None:
                    return await loop.create_connection(factory, place, port)
                return await loop.create_connection(factory, place, port, ssl=tls, server_hostname=host)
        except OSError as error:
            errors.append(error)
    for kind in (TimeoutError, ConnectionRefusedError, OSError):
        for failure in errors:
            if isinstance(failure, kind):
                raise failure
    raise socket.gaierror(socket.EAI_NONAME, f"{host} has no address")
