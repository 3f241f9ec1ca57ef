"""URLs that may contain a user name and a password."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote, urlsplit

from corral.system.net.address import bracketed
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from collections.abc import Sequence

_HOST_AND_PORT: Final = r"(?P<host>\[[^\]/@]+\]|[^\s/?#@:\[\]]+)(?::(?P<port>[0-9]{1,5})?)?(?P<target>[/?#].*)?"
_STANDARD: Final = re.compile(r"(?:(?P<user_info>[^/?#]*)@)?" + _HOST_AND_PORT)
_LENIENT: Final = re.compile(r"(?P<user_info>.*)@" + _HOST_AND_PORT)
"""Accepts a password in which ``/``, ``?`` or ``#`` is not percent-encoded."""
_PORT_MAX: Final = 65_535


@dataclass(frozen=True, slots=True)
class Url:
    """The parts of a URL. Its ``repr`` has no secrets."""

    scheme: str
    host: str
    port: int | None
    target: str = field(repr=False)
    """The path and the query, percent-encoded."""
    credentials: tuple[str, str] | None = field(repr=False)
    """The user name and the password, decoded."""

    @property
    def authority(self) -> str:
        """The host, and the port if the URL has one."""
        host = bracketed(self.host)
        return host if self.port is None else f"{host}:{self.port}"


def parse_url(text: str, schemes: Sequence[str] = ("http", "https")) -> Url:
    """Split a URL. Raises ValueError, with a message that has no secrets."""
    scheme, _, rest = text.strip().partition("://")
    parts = _STANDARD.fullmatch(rest) or _LENIENT.fullmatch(rest)
    if scheme.lower() not in schemes or parts is None or int(parts["port"] or 0) > _PORT_MAX:
        expected = " or ".join(f"{name}://HOST[:PORT]" for name in schemes)
        raise ValueError(f"{redact_url(text, secret_path=True)!r} is not a valid URL: it must begin with {expected}")
    user, _, password = (parts["user_info"] or "").partition(":")
    target = urlsplit(f"//host{parts['target'] or ''}")
    return Url(
        scheme.lower(),
        parts["host"].strip("[]").lower(),
        int(parts["port"]) if parts["port"] else None,
        quote((target.path or "/") + (f"?{target.query}" if target.query else ""), safe="%/?:@!$&'()*+,;=[]{}|"),
        (unquote(user), unquote(password)) if parts["user_info"] else None,
    )


def is_loopback(host: str) -> bool:
    """Whether a host name or an IP address can only mean this machine. Names are not resolved."""
    try:
        return ipaddress.ip_address(host.removeprefix("::ffff:")).is_loopback
    except ValueError:
        return host.lower().rstrip(".").rpartition(".")[2] == "localhost"  # RFC 6761
