"""Send an admin command ("four letter word") to a server."""

import socket
from typing import Final

from corral.ops.processes.local_tls import secure
from corral.system.tls.contexts import TlsSettings

__all__ = ["ask"]

ANSWER_MAX: Final = 16 * 1024 * 1024
"""Stop reading here, because another kind of server may answer on the port."""


def ask(host: str, port: int, word: str, timeout_s: float = 5.0, tls: TlsSettings | None = None) -> str:
    """The complete answer to an admin command. ``tls`` has the server's own settings if it needs TLS.

    Raises:
        OSError: there is no connection, or the server is silent for ``timeout_s``.
    """
    answer = bytearray()
    with secure(socket.create_connection((host, port), timeout_s), tls) as connection:
        connection.sendall(word.encode("ascii"))
        while len(answer) < ANSWER_MAX and (piece := connection.recv(65536)):
            answer += piece
    return answer.decode("utf-8", "replace")
