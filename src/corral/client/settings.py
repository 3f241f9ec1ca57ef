"""The settings of a client."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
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

    def __post_init__(self) -> None:
        for name in _POSITIVE:
            value = getattr(self, name)
            if not value > 0:
                raise ValueError(f"{name}={value!r} is not positive")
        if not 1 <= self.session_timeout * 1000 <= _INT_MAX:
            raise ValueError(f"session_timeout={self.session_timeout!r} is not between 0.001 and {_INT_MAX / 1000} s")
