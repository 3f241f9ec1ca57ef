"""Four-letter words over TLS."""

from __future__ import annotations

import socket
import ssl
from typing import TYPE_CHECKING

from tests.support.zookeeper.client_peer import PATIENCE_S

if TYPE_CHECKING:
    pass


def word(port: int, name: str, context: ssl.SSLContext | None = None) -> str:
    """The answer to an admin command; empty if the server disconnects."""
    connection = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
    try:
        if context is not None:
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
        connection.sendall(name.encode())
        answer = b""
        while data := connection.recv(65536):
            answer += data
    except (ConnectionError, ssl.SSLError):
        return ""
    finally:
        connection.close()
    return answer.decode()
