"""The transport of secured connections, with clients that are slow, large, sudden, or gone."""

from __future__ import annotations

import asyncio
import gc
import random
import select
import socket
import ssl
import struct
import sys
from contextlib import ExitStack, suppress
from itertools import pairwise
from types import SimpleNamespace
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest
import uvloop

from corral.system.net.dialing import connect
from corral.system.tls import engine as tls_engine
from corral.system.tls.handshakes import Handshakes
from corral.system.tls.transport import TlsTransport, connect_secured, shake_hands
from tests.support.certificates import client_context, stranger, write_pem, write_trust

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine
    from pathlib import Path

LARGE = bytes(range(256)) * 20_000


class Echo(asyncio.Protocol):
    """Sends everything back, and pauses while the client does not take it."""

    def __init__(self) -> None:
        self.lost = asyncio.Event()
        self.pauses = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, TlsTransport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)

    def pause_writing(self) -> None:
        self.pauses += 1
        self.transport.pause_reading()

    def resume_writing(self) -> None:
        assert self.transport.get_write_buffer_size() == 0
        self.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost.set()


class BufferedEcho(Echo, asyncio.BufferedProtocol):
    def get_buffer(self, sizehint: int) -> bytearray:
        self.buffer = bytearray(100_000)
        return self.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.transport.write(memoryview(self.buffer)[:nbytes])
        self.buffer[:nbytes] = bytes(nbytes)  # what is not sent yet must be a copy


async def connections(directory: Path, protocol: type[Echo]) -> AsyncIterator[tuple[Echo, socket.socket]]:
    """One connection after the other: the server's protocol, and the client's socket, which does not block."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(write_pem(directory / "server.pem", "CN=server"))
    while True:
        one, other = socket.socketpair()
        one.setblocking(False)
        other.setblocking(False)
        trusting = client_context(directory)
        secured = trusting.wrap_socket(other, server_hostname="localhost", do_handshake_on_connect=False)

        def greet(secured: ssl.SSLSocket = secured) -> None:
            secured.setblocking(True)
            secured.do_handshake()

        greeting = asyncio.create_task(asyncio.to_thread(greet))
        served = protocol()
        TlsTransport(await shake_hands(one, context, 30), served, 0.01)
        await greeting
        yield served, secured


def receive(client: socket.socket, size: int) -> bytes:
    received = bytearray()
    while len(received) < size and (data := client.recv(1 << 20)):
        received += data
    return bytes(received)


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Callable[[Coroutine[object, object, None]], None]:
    return request.param


@pytest.mark.parametrize("protocol", [Echo, BufferedEcho])
def test_everything_arrives_in_order(
    run: Callable[[Coroutine[object, object, None]], None], tmp_path: Path, protocol: type[Echo]
) -> None:
    async def test() -> None:
        made = connections(tmp_path, protocol)
        served, client = await anext(made)
        for size in (1, 16_384, 16_385, 100_000):
            await asyncio.to_thread(client.sendall, LARGE[:size])
            assert await asyncio.to_thread(receive, client, size) == LARGE[:size]
        # A client that first sends everything, and then reads.
        served.transport.set_write_buffer_limits(1 << 30)
        await asyncio.to_thread(client.sendall, LARGE)
        assert await asyncio.to_thread(receive, client, len(LARGE)) == LARGE
        # What was written before the end arrives, and so does the end.
        served.transport._farewell_s = 60
        served.transport.set_write_buffer_limits(0)
        served.transport.write(LARGE)
        assert served.pauses
        served.transport.close()
        served.transport.write(b"too late")
        assert await asyncio.to_thread(receive, client, len(LARGE) + 1) == LARGE
        client.close()
        await asyncio.wait_for(served.lost.wait(), 30)

        served, client = await anext(made)
        client.close()
        await asyncio.wait_for(served.lost.wait(), 30)

        # One that neither reads nor leaves.
        served, client = await anext(made)
        served.transport.write(LARGE)
        served.transport.close()
        await asyncio.wait_for(served.lost.wait(), 30)
        client.close()

        served, client = await anext(made)
        served.transport.abort()
        await asyncio.wait_for(served.lost.wait(), 30)
        client.close()
        await made.aclose()

    run(test())


@pytest.mark.parametrize("library", ["AWS-LC 1.55.0", "OpenSSL 1.1.1 (compatible; BoringSSL)", "LibreSSL 4.1.0"])
def test_a_fork_of_openssl_is_left_to_python(tmp_path: Path, monkeypatch, library: str) -> None:
    monkeypatch.setattr(ssl, "OPENSSL_VERSION", library)
    monkeypatch.setattr(tls_engine, "_native", object())
    with socket.socket() as unconnected:
        tls_engine.wrap_socket(unconnected, client_context(tmp_path), "localhost", None).socket.close()


@pytest.mark.parametrize("size", [1, len(LARGE)])
def test_a_protocol_may_write_and_close_when_it_is_resumed(run, tmp_path: Path, caplog, size: int) -> None:
    class Closing(Echo):
        def resume_writing(self) -> None:
            self.transport.write(LARGE[:size])
            self.transport.close()

    async def test() -> None:
        made = connections(tmp_path, Closing)
        served, client = await anext(made)
        served.transport._farewell_s = 60
        served.transport.write(LARGE)
        with client:
            assert len(await asyncio.to_thread(receive, client, 3 * len(LARGE))) == len(LARGE) + size
        await asyncio.wait_for(served.lost.wait(), 30)
        await made.aclose()

    run(test())
    assert not [each for each in caplog.records if each.exc_info]


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_client_checks_the_server_and_learns_why_it_is_refused(run, tmp_path: Path, version: ssl.TLSVersion) -> None:
    own = write_pem(tmp_path / "own.pem", "CN=server")
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=write_trust(tmp_path / "trust.pem"))
    server.load_cert_chain(own)
    server.verify_mode, server.maximum_version = ssl.CERT_REQUIRED, version

    class Waiting(asyncio.Protocol):
        def __init__(self) -> None:
            self.lost = asyncio.get_running_loop().create_future()

        def connection_lost(self, exc: Exception | None) -> None:
            self.lost.set_result(exc)

    async def serve(port: socket.socket) -> None:
        accepted, _ = await asyncio.get_running_loop().sock_accept(port)
        with suppress(OSError):
            (await shake_hands(accepted, server, 30)).socket.close()

    async def attempt(context: ssl.SSLContext, name: str) -> Exception | None:
        with socket.create_server(("127.0.0.1", 0)) as port:
            port.setblocking(False)
            serving = asyncio.create_task(serve(port))
            try:
                return await (await connect_secured(Waiting, *port.getsockname(), context, name))[1].lost
            except ssl.SSLError as error:
                return error
            finally:
                await serving

    async def test() -> None:
        known = client_context(tmp_path, own)
        distrusting = ssl.create_default_context(cafile=write_trust(tmp_path / "other.pem", stranger()))
        assert await attempt(known, "localhost") is None
        assert "mismatch" in str(await attempt(known, "other.example"))
        assert isinstance(await attempt(distrusting, "localhost"), ssl.SSLCertVerificationError)
        refusal = await attempt(client_context(tmp_path), "localhost")
        assert isinstance(refusal, ssl.SSLError)
        assert "alert" in str(refusal)
        known.check_hostname = False
        assert await attempt(known, "other.example") is None
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.1", 0))
            with pytest.raises(ConnectionRefusedError):
                await connect_secured(Waiting, *deaf.getsockname(), known, "localhost")

    run(test())
    gc.collect()


class Pausing(BufferedEcho):
    """Has to wait before it can handle what it has received, as a broker with a large batch."""

    def buffer_updated(self, nbytes: int) -> None:
        self.transport.pause_reading()
        asyncio.get_running_loop().call_soon(self.handle, nbytes)

    def handle(self, nbytes: int) -> None:
        self.handled = 0 if self.transport.is_closing() else nbytes
        self.transport.resume_reading()


@pytest.mark.parametrize("sends_close_notify", [False, True])
async def test_the_end_of_the_stream_waits_while_reading_is_paused(tmp_path: Path, sends_close_notify: bool) -> None:
    made = connections(tmp_path, Pausing)
    served, client = await anext(made)
    client.sendall(LARGE[:20_000])
    if sends_close_notify:
        client.setblocking(False)
        with pytest.raises(ssl.SSLWantReadError):
            client.unwrap()
    else:
        client.shutdown(socket.SHUT_WR)
    await asyncio.wait_for(served.lost.wait(), 30)
    assert served.handled == 20_000
    client.close()
    await made.aclose()


class Framed(BufferedEcho):
    """Takes frames of 3,000 bytes, and says how much of one is missing."""

    received = b""

    @property
    def missing_bytes(self) -> int:
        return -len(self.received) % 3000

    def buffer_updated(self, nbytes: int) -> None:
        self.received += self.buffer[:nbytes]


@pytest.mark.parametrize("has_extension", [True, False])
def test_a_frame_is_complete_with_its_last_byte_however_it_is_divided(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_extension: bool
) -> None:
    if not has_extension:
        monkeypatch.setattr(tls_engine, "_native", None)

    async def test(client: socket.socket, accepted: socket.socket) -> None:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(write_pem(tmp_path / "server.pem", "CN=server"))
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        engine = client_context(tmp_path).wrap_bio(incoming, outgoing, server_hostname="localhost")
        greeting = asyncio.create_task(shake_hands(accepted, context, 30))
        while not engine.version():
            try:
                engine.do_handshake()
            except ssl.SSLWantReadError:
                client.sendall(outgoing.read())
                incoming.write(await asyncio.to_thread(client.recv, 1 << 16))
        client.sendall(outgoing.read())
        served, secured, rng = Framed(), await greeting, random.Random(1)
        assert (secured.stream is not None) == (tls_engine._native is not None)
        TlsTransport(secured, served, 1)
        marks = set()
        for end in range(3000, 300_001, 3000):
            for start, stop in pairwise([end - 3000, *sorted(rng.sample(range(end - 2999, end), 5)), end]):
                engine.write(LARGE[start:stop])
                # Up to the end of a record, or into its middle.
                client.sendall(outgoing.read(rng.choice((-1, -1, 3, 100))))
                await asyncio.sleep(rng.choice((0, 0.001)))
                marks.add(secured.socket.getsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT))
            client.sendall(outgoing.read())
            async with asyncio.timeout(30):
                while len(served.received) < end:
                    await asyncio.sleep(0)
        assert served.received == LARGE[:300_000]
        assert max(marks) > 1000
        # Nothing of a damaged record arrives.
        engine.write(b"whole")
        engine.write(bytes(2995))
        records = bytearray(outgoing.read())
        records[-1] ^= 1
        client.sendall(records)
        await asyncio.wait_for(served.lost.wait(), 30)
        assert served.received[300_000:] in (b"whole", b"")

    with socket.create_server(("127.0.0.1", 0)) as listening, socket.create_connection(listening.getsockname()) as one:
        one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        other, _ = listening.accept()
        other.setblocking(False)
        uvloop.run(test(one, other))


async def test_a_closed_connection_does_not_keep_the_memory_of_openssl(tmp_path: Path) -> None:
    made = connections(tmp_path, BufferedEcho)
    served, client = await anext(made)
    secured = served.transport.get_extra_info("socket")
    engine = served.transport.get_extra_info("stream") or secured._sslobj
    client.close()
    await served.lost.wait()
    unshared = object()
    assert sys.getrefcount(engine) == sys.getrefcount(unshared)
    await made.aclose()


async def test_the_end_of_an_answer_does_not_wait_for_an_acknowledgement(tmp_path: Path) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(write_pem(tmp_path / "server.pem", "CN=server"))
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        socket.create_connection(listening.getsockname()) as one,
    ):
        accepted, _ = listening.accept()
        accepted.setblocking(False)
        trusting = client_context(tmp_path)
        greeting = asyncio.create_task(asyncio.to_thread(trusting.wrap_socket, one, server_hostname="localhost"))
        with (await shake_hands(accepted, context, 30)).socket as secured:
            (await greeting).close()
            assert secured.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@pytest.mark.parametrize("has_extension", [True, False])
def test_a_write_goes_on_after_the_socket_has_taken_megabytes(tmp_path: Path, monkeypatch, has_extension: bool) -> None:
    if not has_extension:
        monkeypatch.setattr(tls_engine, "_native", None)

    async def test(one: socket.socket, accepted: socket.socket) -> None:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(write_pem(tmp_path / "server.pem", "CN=server"))
        accepted.setblocking(False)
        greeting = asyncio.to_thread(client_context(tmp_path).wrap_socket, one, server_hostname="localhost")
        client, secured = await asyncio.gather(greeting, shake_hands(accepted, context, 30))
        served, data = Echo(), LARGE * 3
        TlsTransport(secured, served, 60).write(data)
        with client:
            is_whole = await asyncio.to_thread(receive, client, len(data)) == data
        await asyncio.wait_for(served.lost.wait(), 30)
        assert is_whole

    # TCP has larger buffers than a pair of sockets.
    with socket.create_server(("127.0.0.1", 0)) as port, socket.create_connection(port.getsockname()) as one:
        uvloop.run(test(one, port.accept()[0]))


def test_a_reset_before_the_handshake_leaves_no_socket_open() -> None:
    """One that is left to the garbage collector gives a warning, which fails the test."""
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        connected, _ = listener.accept()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    assert select.select([connected], [], [], 30)[0]
    with pytest.raises(ConnectionResetError):
        asyncio.run(shake_hands(connected, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), 30))
    assert connected.fileno() == -1
    gc.collect()


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01\x00\x05hello", b"plain"], ids=["silent", "refused", "plain"])
def test_a_port_that_closes_at_any_moment_leaves_no_socket_open(
    run: Callable[[Coroutine[object, object, None]], None], sent: bytes
) -> None:
    contexts = SimpleNamespace(current=lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), revocation=None)
    known: set[asyncio.BaseTransport] = set()

    class Leaving(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self.transport = transport
            known.add(transport)
            asyncio.get_running_loop().call_soon(transport.close)

        def connection_lost(self, exc: Exception | None) -> None:
            known.remove(self.transport)

    async def close_after(turns: int) -> None:
        with socket.create_server(("127.0.0.1", 0)) as port, socket.create_connection(port.getsockname()) as client:
            client.sendall(sent)
            acceptor = Handshakes(contexts, Mock(), max_idle_s=None, takes_plain_text=True).accept_from(port, Leaving)
            await take_turns(turns)
            acceptor.close()
            await take_turns(10)

    for turns in range(12):
        run(close_after(turns))
        assert not known
    gc.collect()


async def take_turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


def test_a_loop_may_end_before_the_client_has_left(
    run: Callable[[Coroutine[object, object, None]], None], tmp_path: Path
) -> None:
    with ExitStack() as clients:

        async def test() -> None:
            served, client = await anext(connections(tmp_path, Echo))
            clients.enter_context(client)
            served.transport._farewell_s = 60
            served.transport.close()

        run(test())
        gc.collect()


def test_an_attempt_that_is_cancelled_as_its_handshake_ends_does_not_wait_for_the_server(
    run: Callable[[Coroutine[object, object, None]], None], tmp_path: Path
) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(write_pem(tmp_path / "server.pem", "CN=server"))

    class Cancelling(asyncio.Protocol):
        def __init__(self) -> None:
            self.attempt = asyncio.current_task()

        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self.attempt.cancel()

    async def test() -> None:
        attempt = asyncio.create_task(connect(Cancelling, *port.getsockname(), client_context(tmp_path), "localhost"))
        silent.enter_context(await asyncio.to_thread(shake))
        await asyncio.wait([attempt])
        assert attempt.cancelled()

    def shake() -> ssl.SSLSocket:
        secured = context.wrap_socket(port.accept()[0], server_side=True, do_handshake_on_connect=False)
        with suppress(OSError):  # The client may be gone before the end of it.
            secured.do_handshake()
        return secured

    with socket.create_server(("127.0.0.1", 0)) as port, ExitStack() as silent:
        port.settimeout(60)
        run(test())
        gc.collect()


class Collecting(Echo):
    """Sends no response, as for ``acks=0``."""

    received = b""

    def data_received(self, data: bytes) -> None:
        self.received += data


@pytest.mark.parametrize("protocol", [Collecting, Framed])
def test_a_reset_ends_the_connection_after_all_that_has_arrived(
    run: Callable[[Coroutine[object, object, None]], None], tmp_path: Path, protocol: type[Collecting | Framed]
) -> None:
    async def test() -> None:
        made = connections(tmp_path, protocol)
        served, client = await anext(made)
        served.transport.write(b"never read, so that closing resets the connection")
        for start in range(0, 50_000, 10_000):
            client.sendall(LARGE[start : start + 10_000])
        client.close()
        await asyncio.wait_for(served.lost.wait(), 30)
        assert served.received == LARGE[:50_000]
        await made.aclose()

    run(test())
