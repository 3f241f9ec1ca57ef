"""A connection to another broker: requests go out at once, and the answers come in the same order."""

from __future__ import annotations

import asyncio
import functools
import itertools
import struct
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, Self, cast

from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest, ApiVersionsResponse
from corral.kafka.protocol.messages.security import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from corral.kafka.protocol.primitives import ProtocolError
from corral.sasl.exchange import AuthenticationError
from corral.system.net.dialing import dial

if TYPE_CHECKING:
    from corral.kafka.protocol.schema import Message
    from corral.sasl.credentials import Credentials
    from corral.sasl.exchange import ClientExchange
    from corral.system.tls.contexts import Contexts

Done = Callable[["Message | None"], None]
"""Gets an answer. None: the connection is lost, and the request may have been handled or not.

Records in the answer lie in a buffer that is used again after the call.
"""
Read = Callable[[memoryview, int, int], Any]
"""Reads the body of an answer that begins at a position and has a version. Raises ProtocolError."""

_HEAD: Final = struct.Struct(">ihhih")
_SIZE: Final = struct.Struct(">i")
_BUFFER_BYTES: Final = 64 << 10
_API_VERSIONS: Final = 18
KERBEROS: Final = "GSSAPI"
_USED_OF_LOGIN: Final = 0.8
"""The part of a login's time after which a new connection is opened, so that no request comes too late."""


class Authenticator(Protocol):
    """How this broker logs in at others."""

    @property
    def mechanism(self) -> str: ...

    @property
    def user(self) -> str:
        """For messages."""

    async def begin(self, host: str) -> ClientExchange:
        """Begin a login at a host. Raises AuthenticationError."""


class PasswordAuthenticator(NamedTuple):
    """A login with a name and a password."""

    credentials: Credentials
    make_nonce: Callable[[], str]

    @property
    def mechanism(self) -> str:
        """See :class:`Authenticator`."""
        return self.credentials.mechanism

    @property
    def user(self) -> str:
        """See :class:`Authenticator`."""
        return self.credentials.user

    async def begin(self, _: str) -> ClientExchange:
        """See :class:`Authenticator`."""
        return self.credentials.begin(self.make_nonce())


class AuthenticationFailedError(ConnectionError):
    """The other broker does not let this one in, or has not proved that it knows the password."""


class BrokerConnection(asyncio.BufferedProtocol):
    """Made by :meth:`open`."""

    def __init__(self, client_id: str, timeout_s: float) -> None:
        self._client_id = client_id.encode()
        self._timeout_s = timeout_s
        self._versions: dict[int, int] = {}
        """The highest version of each request that both sides know."""
        self._numbers = itertools.count(1)
        self._waiting: deque[tuple[int, int, int, Read, Callable[[Any], None]]] = deque()
        """Number, version, start of the body, and what reads and gets the answer."""
        self._buffer = memoryview(bytearray(_BUFFER_BYTES))
        self._end = 0
        """How much of the buffer is filled."""
        self._needed = _SIZE.size
        self._timer: asyncio.TimerHandle | None = None
        self.is_lost = False
        self.is_ending = False
        """Whether the login will soon count no more: new requests belong on another connection."""
        self._login_end: asyncio.TimerHandle | None = None
        self.on_lost: Callable[[], None] | None = None

    @classmethod
    async def open(
        cls,
        host: str,
        port: int,
        client_id: str,
        *,
        timeout_s: float,
        login: Authenticator | None = None,
        tls: Contexts | None = None,
    ) -> Self:
        """Connect, ask which versions the broker knows, and log in. Raises OSError.

        A broker that does not answer for ``timeout_s`` loses the connection.
        """
        context = None if tls is None else tls.current()
        _, connection = await dial(lambda: cls(client_id, timeout_s), host, port, timeout_s=timeout_s, tls=context)
        connection._versions[_API_VERSIONS] = 0
        try:
            answer = await response_of(lambda done: connection.send(ApiVersionsRequest(), done))
        except BaseException:
            connection.close()
            raise
        if not isinstance(answer, ApiVersionsResponse) or answer.error_code:
            connection.close()
            raise ConnectionError(f"{host}:{port} does not say which requests it knows")
        for each in answer.api_keys:
            api = APIS.get(each.api_key)
            if api is not None:
                known = api.request.VERSIONS
                connection._versions[each.api_key] = min(each.max_version, known[-1])
        if login is not None:
            try:
                await connection._log_in(login, host)
            except AuthenticationError as error:
                connection.close()
                raise AuthenticationFailedError(
                    f"cannot log in at the broker {host}:{port} as {login.user!r}: {error}"
                ) from None
            except BaseException:
                connection.close()
                raise
        return connection

    async def _log_in(self, login: Authenticator, host: str) -> None:
        """Raises AuthenticationError, ConnectionError."""
        mechanism = login.mechanism
        chosen = await response_of(lambda done: self.send(SaslHandshakeRequest(mechanism=mechanism), done))
        if not isinstance(chosen, SaslHandshakeResponse):
            raise ConnectionError("the connection was lost during the login")
        if chosen.error_code:
            raise AuthenticationError(f"it does not take {mechanism} ({ErrorCode(chosen.error_code).name})")
        exchange = await login.begin(host)
        # Kerberos asks its server here for a ticket.
        token = await asyncio.to_thread(exchange.answer, b"") if mechanism == KERBEROS else exchange.answer(b"")
        lifetime_ms = 0
        while token or not exchange.is_done:
            request = SaslAuthenticateRequest(auth_bytes=token)
            answer = await response_of(functools.partial(self.send, request))
            if not isinstance(answer, SaslAuthenticateResponse):
                raise ConnectionError("the connection was lost during the login")
            if answer.error_code:
                raise AuthenticationError(answer.error_message or ErrorCode(answer.error_code).name)
            lifetime_ms = answer.session_lifetime_ms
            token = b"" if exchange.is_done else exchange.answer(answer.auth_bytes)
        if lifetime_ms > 0:
            usable_s = lifetime_ms / 1000 * _USED_OF_LOGIN
            self._login_end = asyncio.get_running_loop().call_later(usable_s, self._end_when_idle)

    def _end_when_idle(self) -> None:
        self.is_ending = True
        if not self._waiting:
            self.close()

    def version(self, request: type[Message]) -> int:
        """The version in which requests of a type are sent; -1 if the broker does not know them."""
        return self._versions.get(request.API_KEY, -1)

    def send(self, request: Message, done: Done) -> None:
        """Send a request; ``done`` gets the answer."""
        version = self.version(type(request))
        if self.is_lost or version < 0:
            done(None)
            return
        is_flexible = version in request.FLEXIBLE
        out = self.begin(is_flexible=is_flexible)
        request.write(out, version)
        decode = APIS[request.API_KEY].response.decode
        self.send_encoded(
            out,
            request.API_KEY,
            version,
            lambda data, position, version: decode(data, version, position),
            done,
            is_flexible=is_flexible and request.API_KEY != _API_VERSIONS,
        )

    def begin(self, *, is_flexible: bool) -> bytearray:
        """The start of a request, to which its body has to be appended."""
        out = bytearray(_HEAD.size)
        out += self._client_id
        if is_flexible:
            out.append(0)
        return out

    def send_encoded(
        self,
        out: bytearray,
        key: int,
        version: int,
        read: Read,
        done: Callable[[Any], None],
        *,
        is_flexible: bool = True,
    ) -> None:
        """Send what was written after :meth:`begin`. ``done`` gets what ``read`` makes of the answer, or None.

        ``is_flexible`` is about the answer.
        """
        if self.is_lost:
            done(None)
            return
        number = next(self._numbers)
        _HEAD.pack_into(out, 0, len(out) - 4, key, version, number, len(self._client_id))
        self._waiting.append((number, version, 5 if is_flexible else 4, read, done))
        if self._timer is None:
            self._watch(number)
        self._transport.write(out)

    def _watch(self, oldest: int) -> None:
        """Give the connection up if this request is not answered in time."""
        self._timer = asyncio.get_running_loop().call_later(self._timeout_s, self._check, oldest)

    def _check(self, oldest: int) -> None:
        self._timer = None
        if self._waiting:
            number = self._waiting[0][0]
            if number <= oldest:
                self.close()
            else:
                self._watch(number)

    def close(self) -> None:
        """Give the connection up."""
        self._transport.abort()

    # What the event loop calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.BaseProtocol."""
        self._transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        self.is_lost = True
        for timer in (self._timer, self._login_end):
            if timer is not None:
                timer.cancel()
        waiting, self._waiting = self._waiting, deque()
        for *_, done in waiting:
            done(None)
        if self.on_lost is not None:
            self.on_lost()

    def get_buffer(self, sizehint: int) -> memoryview:
        """See asyncio.BufferedProtocol."""
        return self._buffer[self._end :]

    def buffer_updated(self, nbytes: int) -> None:
        """See asyncio.BufferedProtocol."""
        self._end += nbytes
        if self._end < self._needed:
            return
        buffer, start, end = self._buffer, 0, self._end
        needed = _SIZE.size
        while end - start >= _SIZE.size:
            (size,) = _SIZE.unpack_from(buffer, start)
            needed = _SIZE.size + size
            if end - start < needed:
                break
            if not self._answer(buffer[start + _SIZE.size : start + needed]):
                self.close()
                return
            start += needed
            needed = _SIZE.size
        left = end - start
        if needed > len(buffer):
            # Large answers come again: the next ones fit.
            self._buffer = memoryview(bytearray(needed))
        if start or self._buffer is not buffer:
            self._buffer[:left] = buffer[start:end]
        self._end = left
        self._needed = needed

    def _answer(self, frame: memoryview) -> bool:
        """Hand an answer over. False if it is none, or the last one: then the connection has to be closed."""
        if not self._waiting or len(frame) < _SIZE.size or _SIZE.unpack_from(frame)[0] != self._waiting[0][0]:
            return False
        _, version, position, read, done = self._waiting.popleft()
        try:
            answer = read(frame, position, version)
        except ProtocolError:
            done(None)
            return False
        done(answer)
        return bool(self._waiting) or not self.is_ending


async def response_of(send: Callable[[Done], None]) -> Message | None:
    """Wait for what ``send`` hands to its argument."""
    answered: asyncio.Future[Message | None] = asyncio.get_running_loop().create_future()

    def done(answer: Message | None) -> None:
        if not answered.done():
            answered.set_result(answer)

    send(done)
    return await answered
