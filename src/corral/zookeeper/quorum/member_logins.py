"""Members log in at each other with SASL (sources: SaslQuorumAuthLearner, SaslQuorumAuthServer).

The member that connects logs in. A running ensemble changes server by server: first all members accept logins, then all
log in, then all demand it.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from typing import TYPE_CHECKING, Final, Protocol

from corral.sasl.digest_md5 import DigestClient, DigestServer
from corral.sasl.exchange import AuthenticationError
from corral.sasl.kerberos import KerberosClient, KerberosServer
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from corral.sasl.exchange import ClientExchange, ServerExchange
    from corral.system.repeated_warnings import RateLimitedLog
    from corral.zookeeper.server.config import QuorumConfig

_HEAD: Final = struct.Struct(">qii")
_MAGIC: Final = (1 << 64) - 0xA0DBCAFECAFE1234
_FIRST: Final = _HEAD.pack(_MAGIC, 0, 0)[:4]
"""No other message between members begins with these bytes."""
_IN_PROGRESS: Final = 0
_SUCCESS: Final = 1
_ERROR: Final = -1
_TOKEN_MAX_BYTES: Final = 64 << 10
_SERVICE: Final = "zookeeper-quorum"
_REALM: Final = "zk-quorum-sasl-md5"
_SILENT: Final = "it does not log in, and quorum.auth.serverRequireSasl=true"

log = logging.getLogger(__name__)


class ByteReader(Protocol):
    """A connection from which bytes are read."""

    async def readexactly(self, n: int) -> bytes:
        """Raises EOFError, OSError."""


class MemberLogins:
    """Both sides of the logins of one member."""

    def __init__(self, config: QuorumConfig, make_nonce: Callable[[], str], limited_log: RateLimitedLog) -> None:
        self._sasl = config.sasl
        self._logs_in = config.learner_requires_sasl
        self._demands = config.server_requires_sasl
        self._make_nonce = make_nonce
        self._limited_log = limited_log
        self.member_hosts: Callable[[], Collection[str]] = list
        """The hosts of all members, as the configuration names them."""

    async def log_in(self, reader: ByteReader, write: Callable[[bytes], None], host: str) -> None:
        """Log in at a member that this one has connected to. Raises OSError."""
        if self._sasl is None or not self._logs_in:
            return
        try:
            await _log_in(self._client(host), reader, write)
        except AuthenticationError as error:
            self._limited_log.warn("login", "cannot log in at the server on %s: %s", host, error)
            raise ConnectionResetError(str(error)) from None
        except EOFError:
            reason = "it has closed the connection, and its log says why"
            self._limited_log.warn("login", "cannot log in at the server on %s: %s", host, reason)
            raise ConnectionResetError(reason) from None

    async def accept(self, reader: ByteReader, write: Callable[[bytes], None], peer: str) -> bytes:
        """Let a member that has connected log in. Raises OSError if it must and does not.

        Returns the bytes that were read and belong to its next message.
        """
        if self._sasl is None:
            return b""
        try:
            # A member that sends nothing in this time does not want to log in.
            async with asyncio.timeout(timeouts.query_s()):
                first = await reader.readexactly(len(_FIRST))
        except (TimeoutError, EOFError):
            if self._demands:
                raise self._refusal(peer, _SILENT) from None
            return b""
        if first != _FIRST:
            if self._demands:
                raise self._refusal(peer, _SILENT)
            return first
        try:
            await self._serve(reader, write, first)
        except AuthenticationError as error:
            write(_HEAD.pack(_MAGIC, _ERROR, 0))
            if self._demands:
                raise self._refusal(peer, error) from None
            self._limited_log.warn(
                "login", "the server on %s failed to log in, and is let in all the same: %s", peer, error
            )
        return b""

    def _refusal(self, peer: str, reason: object) -> ConnectionRefusedError:
        self._limited_log.warn("login", "the server on %s is refused: %s", peer, reason)
        return ConnectionRefusedError(str(reason))

    async def _serve(self, reader: ByteReader, write: Callable[[bytes], None], first: bytes) -> None:
        exchange = self._server()
        while True:
            _, token = await _read_packet(reader, first)
            answer = exchange.answer(token)
            if exchange.user:
                self._check(exchange.user)
            status = _SUCCESS if exchange.user else _IN_PROGRESS
            write(_HEAD.pack(_MAGIC, status, len(answer)) + answer)
            if exchange.user:
                log.info("another server has logged in as %s", exchange.user)
                return
            first = await reader.readexactly(len(_FIRST))

    def _check(self, user: str) -> None:
        """With Kerberos everybody has a ticket: only a member's principal may log in. Raises AuthenticationError."""
        assert self._sasl is not None
        if self._sasl.keys is None:
            return
        own = self._sasl.own_keys
        service, _, host = (own.principal if own is not None and own.principal else "").partition("@")[0].partition("/")
        name, _, from_host = user.partition("@")[0].partition("/")
        if name != service or from_host not in (host, *self.member_hosts()):
            raise AuthenticationError(f"{user} is not a member's principal, such as {service}/HOST")

    def _client(self, host: str) -> ClientExchange:
        assert self._sasl is not None
        if self._sasl.own_keys is not None:
            return KerberosClient(self._sasl.own_keys, "", "", self._sasl.service.replace("_HOST", host))
        return DigestClient(
            self._sasl.user, self._sasl.password, service=_SERVICE, host=_REALM, nonce=self._make_nonce()
        )

    def _server(self) -> ServerExchange:
        assert self._sasl is not None
        if self._sasl.keys is not None:
            return KerberosServer(self._sasl.keys)
        return DigestServer(self._sasl.passwords, service=_SERVICE, realm=_REALM, nonce=self._make_nonce())


async def _log_in(exchange: ClientExchange, reader: ByteReader, write: Callable[[bytes], None]) -> None:
    """Raises AuthenticationError."""
    # With Kerberos an answer may wait for the KDC.
    token = await asyncio.to_thread(exchange.answer, b"")
    while True:
        write(_HEAD.pack(_MAGIC, _IN_PROGRESS, len(token)) + token)
        status, token = await _read_packet(reader, await reader.readexactly(len(_FIRST)))
        if status == _ERROR:
            raise AuthenticationError("it refuses the name or the password")
        if not exchange.is_done:
            token = await asyncio.to_thread(exchange.answer, token)
        if status == _SUCCESS:
            if exchange.is_done:
                return
            raise AuthenticationError("it has not proved that it knows the password")


async def _read_packet(reader: ByteReader, first: bytes) -> tuple[int, bytes]:
    """Status and token of a packet whose first bytes are read already. Raises AuthenticationError."""
    magic, status, length = _HEAD.unpack(first + await reader.readexactly(_HEAD.size - len(first)))
    if magic != _MAGIC or length > _TOKEN_MAX_BYTES:
        raise AuthenticationError("it has sent another message instead of one of the login")
    return status, await reader.readexactly(length) if length > 0 else b""
