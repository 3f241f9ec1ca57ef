"""How connections authenticate (sources: Digest-, IP-, X509-, EnsembleAuthenticationProvider).

Every connection has an identity of the scheme ``ip``. Others are added by auth packets, which are served on receipt and
overtake writes that wait. A failed one is answered AUTHFAILED and ends the connection.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.jute.digest_ids import digest_id
from corral.jute.errors import ErrorCode
from corral.jute.primitives import JuteError, decode_text
from corral.jute.records import AuthPacket
from corral.system.net.urls import is_loopback
from corral.system.tls.contexts import subject_name
from corral.zookeeper.server.sasl import SASL, sasl_scheme
from corral.zookeeper.tree.acl import DIGEST, IP, Identity, Scheme, add_identities

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.zookeeper.server.config import AuthConfig
    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.stats import ServerStats


SUPER: Final = ("super", "")


X509: Final = Scheme("x509", lambda own, wanted: own == wanted, lambda name: "=" in name)
"""ACL entries of this scheme have a certificate's subject; only connections over TLS can prove it."""
SCHEMES: Final = {"digest": DIGEST, "ip": IP, "x509": X509}


class AuthenticationError(Exception):
    """The offered credentials are not valid."""


class WrongEnsembleError(AuthenticationError):
    """The client is looking for another ensemble."""


class Authentication:
    """Serves auth packets by the configured schemes."""

    def __init__(self, config: AuthConfig, stats: ServerStats, *, certificate_of_super: str | None = None) -> None:
        self.config = config
        self.certificate_of_super = certificate_of_super
        self.stats = stats
        self._provers: dict[str, Callable[[Connection, bytes], list[Identity]]] = {
            "digest": self._prove_digest,
            "ip": self._prove_address,
            "x509": self._prove_certificate,
            "ensemble": self._prove_ensemble,
            SASL: self._prove_with_sasl,
        }

    def connected(self, connection: Connection) -> None:
        """Give a new connection the identities that it proves by itself: its address, and a certificate."""
        connection.identities.append(("ip", connection.peer[0]))
        secured = connection.transport.get_extra_info("ssl_object") if connection.transport is not None else None
        if secured is None:
            self.stats.plain_connections["local" if is_loopback(connection.peer[0]) else "remote"] += 1
        elif certificate := secured.getpeercert(binary_form=True):
            connection.identities += self.owner_of(certificate)
            connection.authenticated.add("x509")

    def owner_of(self, certificate: bytes) -> list[Identity]:
        """The identities that a verified certificate (DER) proves."""
        name = subject_name(certificate)
        identity = ("x509", name)
        return [identity, SUPER] if name == self.certificate_of_super else [identity]

    def acl_schemes(self) -> list[Scheme]:
        """The schemes that ACLs may use."""
        schemes = SCHEMES | {SASL: sasl_scheme(self.config.any_sasl_user)}
        return [schemes[name] for name in sorted(self.config.schemes) if name in schemes]

    def serve(self, connection: Connection, xid: int, body: bytes) -> None:
        """Answer one auth packet."""
        try:
            packet = AuthPacket.from_bytes(body)
            scheme = packet.scheme or ""
            self._authenticate(connection, scheme, packet.auth)
        except WrongEnsembleError as error:
            connection.context.limited_log.warn("ensemble", "%r is refused: %s", connection, error)
            # An answer would end the client for good. Without one it tries the next server in its list.
            connection.close()
            return
        except (AuthenticationError, JuteError) as error:
            connection.context.limited_log.warn("authentication", "%r failed to authenticate: %s", connection, error)
            self.stats.auth_failed += 1
            connection.reply_at_once(xid, 0, ErrorCode.AUTH_FAILED)
            connection.close_after_flush = True
            return
        connection.authenticated.add(scheme)
        connection.reply_at_once(xid, 0, ErrorCode.OK)

    def _authenticate(self, connection: Connection, scheme: str, auth: bytes | None) -> None:
        if scheme not in self.config.schemes:
            raise AuthenticationError(f"scheme {scheme!r} is not known here")
        if auth is None and scheme == "digest":
            raise AuthenticationError("user and password are missing")
        if not add_identities(connection.identities, self._provers[scheme](connection, auth or b"")):
            raise AuthenticationError("the connection has too many identities, or too long ones")

    def user_name(self, scheme: str, name: str) -> str:
        """The name that whoAmI shows, without the hash of a password."""
        return name.split(":", 1)[0] if scheme == "digest" else name

    def _prove_digest(self, connection: Connection, auth: bytes) -> list[Identity]:
        return self.identify_digest(auth)

    def identify_digest(self, auth: bytes) -> list[Identity]:
        """The identities that ``user:password`` proves."""
        own = digest_id(auth, self.config.digest_algorithm)
        identity = ("digest", own)
        return [SUPER, identity] if own == self.config.super_digest else [identity]

    def _prove_address(self, connection: Connection, auth: bytes) -> list[Identity]:
        return [("ip", connection.peer[0])]

    def _prove_certificate(self, connection: Connection, auth: bytes) -> list[Identity]:
        # The handshake has proved it.
        proved = [identity for identity in connection.identities if identity[0] == "x509"]
        if not proved:
            raise AuthenticationError("the connection has no client certificate")
        return proved

    def _prove_with_sasl(self, connection: Connection, auth: bytes) -> list[Identity]:
        raise AuthenticationError("a login with SASL takes other requests than auth packets")

    def _prove_ensemble(self, connection: Connection, auth: bytes) -> list[Identity]:
        names = self.config.ensemble_auth_names
        wanted = decode_text(auth)
        if not wanted or not names:
            self.stats.count("ensemble_auth_skip")
            return []
        if wanted not in names:
            self.stats.count("ensemble_auth_fail")
            raise WrongEnsembleError(f"the client expects ensemble {wanted!r}, this is {', '.join(sorted(names))}")
        self.stats.count("ensemble_auth_success")
        return []
