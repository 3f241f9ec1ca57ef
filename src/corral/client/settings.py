"""The settings of a client."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.client.results import encode_acl

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from ssl import SSLContext

    from corral.client.results import Acl
    from corral.client.security import KerberosLogin, Login
    from corral.system.net.address import Address
    from corral.system.net.preamble import Preamble
    from corral.system.tls.revocation import Revocation

_INT_MAX: Final = 0x7FFFFFFF
_POSITIVE: Final = (
    "session_timeout",
    "connect_timeout",
    "backoff_first",
    "backoff_max",
    "max_request_bytes",
    "max_reply_bytes",
)


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a client. All times are in seconds.

    Raises ValueError if a number is out of range.
    """

    addresses: tuple[Address, ...]
    chroot: str
    session_timeout: float
    connect_timeout: float
    """For the first connection, all servers together."""
    read_only: bool
    ssl: Callable[[], SSLContext] | None
    """The context for the next connection; None: plain text."""
    revocation: Revocation | None
    """Checks the certificates of servers; None: revoked ones are not refused."""
    login: Login | KerberosLogin | None
    backoff_first: float
    backoff_max: float
    max_request_bytes: int
    max_reply_bytes: int
    heartbeat: bool
    default_acl: Callable[[str], Sequence[Acl]] | None = None
    """The access rights of new znodes, by path; None: every client may do everything."""
    introduce: Callable[[Preamble, str], Awaitable[object]] | None = None
    """Runs the preamble of a controller listener with a host. Raises OSError and AuthenticationError."""
    auth_data: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)
    """Schemes and credentials with which every connection is authenticated."""
    client_id: tuple[int, bytes] | None = field(default=None, repr=False)
    """The id and the password of a session to continue."""

    def __post_init__(self) -> None:
        for name in _POSITIVE:
            value = getattr(self, name)
            if not value > 0:
                raise ValueError(f"{name}={value!r} is not positive")
        if not 1 <= self.session_timeout * 1000 <= _INT_MAX:
            raise ValueError(f"session_timeout={self.session_timeout!r} is not between 0.001 and {_INT_MAX / 1000} s")
        match self.client_id:
            case None | (int(), bytes()):
                pass
            case _:
                raise TypeError("client_id is a pair: (session.id, session.password)")


def read_auth_data(auth_data: Iterable[tuple[str, str | bytes]] | None) -> tuple[tuple[str, bytes], ...]:
    """Check and encode the argument ``auth_data``. Raises TypeError and ValueError, which show no credential."""
    entries: list[tuple[str, bytes]] = []
    for entry in auth_data or ():
        match entry:
            case ("sasl", _):
                raise ValueError("auth_data cannot log in with SASL: use login=Login(user, password)")
            case (str(scheme), str(text)):
                entries.append((scheme, text.encode()))
            case (str(scheme), bytes(credential)):
                entries.append((scheme, credential))
            case _:
                raise TypeError('auth_data is a list of pairs, such as [("digest", "user:password")]')
    return tuple(dict.fromkeys(entries))


def read_default_acl(
    default_acl: Sequence[Acl] | Callable[[str], Sequence[Acl]] | None,
) -> Callable[[str], Sequence[Acl]] | None:
    """Turn the argument ``default_acl`` into a function of the path. Raises TypeError and ValueError."""
    if default_acl is None or callable(default_acl):
        return default_acl
    acl = tuple(default_acl)
    encode_acl(acl)
    return lambda _: acl
