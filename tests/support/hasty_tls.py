"""A TLS client whose last handshake message, data and goodbye arrive together, as on a busy machine."""

import asyncio
import socket
import ssl
from contextlib import suppress


async def send_all_and_leave(port: int, context: ssl.SSLContext, data: bytes) -> None:
    """Returns when the server has closed the connection."""
    loop = asyncio.get_running_loop()
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    secured = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with socket.socket() as connected:
        connected.setblocking(False)
        await loop.sock_connect(connected, ("127.0.0.1", port))
        while True:
            try:
                secured.do_handshake()
                break
            except ssl.SSLWantReadError:
                await loop.sock_sendall(connected, outgoing.read())
                received = await loop.sock_recv(connected, 1 << 16)
                assert received, "the server has left during the handshake"
                incoming.write(received)
        secured.write(data)
        with suppress(ssl.SSLWantReadError):
            secured.unwrap()
        connected.send(outgoing.read())
        connected.shutdown(socket.SHUT_WR)
        with suppress(ConnectionError):
            while await loop.sock_recv(connected, 1 << 16):
                pass
