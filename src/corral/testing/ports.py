"""Free ports for test servers."""

from __future__ import annotations

import contextlib
import socket
import sys
from typing import TYPE_CHECKING

from corral.testing.errors import StartError

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def hold_free_port(host: str) -> Iterator[int]:
    """Reserve a free port, also for the time while the server is down.

    On Linux a server can listen on a port to which another socket is only bound. The system does not give such a port
    to other programs that ask for a free one, nor to a client as its own end. Otherwise a client that reconnects could
    reach itself.
    """
    try:
        family, _, _, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
        holder = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise StartError(f"{host!r} is not a known host: {error.strerror or error}") from error
    with holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            holder.bind(address)
        except OSError as error:
            raise StartError(f"cannot listen on {host!r}: {error.strerror or error}") from error
        port: int = holder.getsockname()[1]
        if sys.platform != "linux":
            holder.close()
        yield port
