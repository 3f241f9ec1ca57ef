"""Stores for tests, signed by one authority, and another authority that nobody trusts."""

from __future__ import annotations

import functools
import ssl
from typing import TYPE_CHECKING, Final

from corral.system.tls.certificate_authority import CertificateAuthority

if TYPE_CHECKING:
    from pathlib import Path

PASSWORD: Final = "test-password"
HOSTS: Final = ("127.0.0.1", "localhost")


@functools.cache
def authority() -> CertificateAuthority:
    """The authority that the servers and clients of tests trust."""
    return CertificateAuthority()


@functools.cache
def stranger() -> CertificateAuthority:
    """Another authority of the same name."""
    return CertificateAuthority()


def write_pem(path: Path, subject: str, signer: CertificateAuthority | None = None, **options: int) -> Path:
    """Write a key store for a server on this machine, or for a client."""
    issued = (signer or authority()).issue(subject, HOSTS, **options)
    path.write_bytes(issued.key_pem + issued.certificate_pem)
    return path


def write_trust(path: Path, signer: CertificateAuthority | None = None) -> Path:
    """Write a trust store with one authority."""
    path.write_bytes((signer or authority()).certificate_pem)
    return path


def client_context(directory: Path, own: Path | None = None) -> ssl.SSLContext:
    """The context of a client that trusts the authority, with its own certificate or without."""
    context = ssl.create_default_context(cafile=str(write_trust(directory / "client-trusts.pem")))
    if own is not None:
        context.load_cert_chain(own)
    return context
