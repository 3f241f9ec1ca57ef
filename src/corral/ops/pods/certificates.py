"""Checks of a TLS Secret before pods depend on it."""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cryptography import x509

from corral.ops.pods.errors import FinalError
from corral.ops.pods.secrets import write_certificates
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import TlsSettings, make_context
from corral.system.tls.key_stores import StoreFile

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.ops.pods.secrets import Secret

_ROUND_TRIPS: Final = 3
"""Enough for a handshake of each version of TLS."""


def expiry_of(certificate: str) -> int:
    """When the first certificate in PEM expires, in seconds since 1970. Raises FinalError."""
    try:
        return int(x509.load_pem_x509_certificates(certificate.encode("latin-1"))[0].not_valid_after_utc.timestamp())
    except ValueError:
        raise FinalError("tls.crt in the TLS Secret is not a certificate in PEM") from None


def check_certificate(secret: Secret, hosts: Iterable[str]) -> None:
    """Raise FinalError unless a pod with this Secret could connect to another one under each of these names."""
    try:
        directory = write_certificates("candidate", secret)
        key, trusted = (StoreFile(setting=name, path=directory / name, type="PEM") for name in ("tls.crt", "ca.crt"))
        settings = TlsSettings(key_store=key, trust_store=trusted)
        server, client = (make_context(settings, is_server=is_server) for is_server in (True, False))
        for host in hosts:
            _shake_hands(server, client, host)
    except KeyError as error:
        raise FinalError(f"the new TLS Secret lacks the key {error}") from None
    except (ConfigError, ssl.SSLError) as error:
        raise FinalError(f"the pods could not work with the new TLS Secret: {error}") from None


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, host: str) -> None:
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = client.wrap_bio(back, there, server_hostname=host), server.wrap_bio(there, back, server_side=True)
    for side in sides * _ROUND_TRIPS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
