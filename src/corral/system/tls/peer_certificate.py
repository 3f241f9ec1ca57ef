"""The certificate that a peer has shown in a TLS handshake."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import ssl

_DER: Final = 2
"""The format, for objects of Python's module ``ssl``."""


class PeerCertificate:
    """A copy that stays readable after the connection has ended. It has the methods of ``ssl.SSLObject`` for that.

    A peer may send its only message together with the end of the handshake, and leave.
    """

    __slots__ = ("_chain", "_der", "_fields")

    def __init__(self, secured: ssl.SSLSocket) -> None:
        self._der = secured.getpeercert(binary_form=True)
        self._fields = secured.getpeercert()
        self._chain = verified_chain(secured) if self._der else []

    def getpeercert(self, binary_form: bool = False) -> Any:
        """See ``ssl.SSLSocket``."""
        return self._der if binary_form else self._fields

    def get_verified_chain(self) -> list[bytes]:
        """See :func:`verified_chain`."""
        return self._chain


def verified_chain(secured: Any) -> list[bytes]:
    """The certificates from the peer's to the trusted one, in DER. Empty without one, and in a resumed session."""
    if hasattr(secured, "get_verified_chain"):  # Python 3.13
        return list(secured.get_verified_chain())
    return [each.public_bytes(_DER) for each in secured._sslobj.get_verified_chain() or ()]
