"""OAUTHBEARER (RFC 7628): the client shows a token that another server has given to it."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.sasl.exchange import AuthenticationError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_FIRST: Final = re.compile(
    r"n,(?:a=((?:[\x02-+\--<>-\x7f]|=2C|=3D)+))?,\x01"
    r"auth=(\w+) +([-_~+/.a-zA-Z0-9]+=*)\x01(?:[A-Za-z]+=[^\x01]*\x01)*\x01"
)
_GIVEN_UP: Final = b"\x01"
"""What a client sends after the reason why its token is refused."""


class BearerToken(NamedTuple):
    """What a valid token says."""

    user: str
    expires_ms: int
    """In milliseconds since the epoch."""


class TokenError(Exception):
    """A token is refused. ``status`` is the code of OAuth for the client, and the text is for the log."""

    def __init__(self, reason: str, status: str = "invalid_token", scope: str = "") -> None:
        super().__init__(reason)
        self.status = status
        self.scope = scope


class OAuthBearerServer:
    """See :class:`~corral.sasl.exchange.ServerExchange`."""

    def __init__(self, check: Callable[[str], BearerToken]) -> None:
        """``check`` reads a token, and raises TokenError if it is not valid."""
        self.user = ""
        self.expires_ms = 0
        self._check = check
        self._refusal: AuthenticationError | None = None

    def answer(self, token: bytes) -> bytes:
        """Check the client's token. A client learns why it is refused, and answers that before the login ends."""
        if self._refusal is not None:
            raise self._refusal
        matched = _FIRST.fullmatch(token.decode("latin-1"))
        if matched is None or matched[2].lower() != "bearer":
            raise AuthenticationError("the client's message is not one of OAUTHBEARER")
        try:
            found = self._check(matched[3])
        except TokenError as error:
            said = {"status": error.status} | ({"scope": error.scope} if error.scope else {})
            text = json.dumps(said, separators=(",", ":"))
            self._refusal = AuthenticationError(f"the token is refused: {error}", text)
            return text.encode()
        acting_for = (matched[1] or "").replace("=2C", ",").replace("=3D", "=")
        if acting_for not in ("", found.user):
            raise AuthenticationError(f"user {found.user!r} asks for the rights of another one")
        self.user, self.expires_ms = found
        return b""


class OAuthBearerClient:
    """See :class:`~corral.sasl.exchange.ClientExchange`."""

    def __init__(self, token: str, extensions: Mapping[str, str] | None = None) -> None:
        self.is_done = False
        pairs = "".join(f"{name}={value}\x01" for name, value in (extensions or {}).items())
        self._token = f"n,,\x01auth=Bearer {token}\x01{pairs}\x01".encode()

    def answer(self, token: bytes) -> bytes:
        """The only message, and then nothing."""
        if self._token:
            sent, self._token = self._token, b""
            return sent
        if token:
            return _GIVEN_UP
        self.is_done = True
        return b""
