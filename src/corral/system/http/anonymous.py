"""Whether a web server lets anonymous clients act with its own credentials. Each server and ``doctor`` ask this."""

from __future__ import annotations

from typing import NamedTuple


class Access(NamedTuple):
    """What a web server has towards the services behind it, and what it demands of its clients."""

    has_credentials: bool
    """It has a password, a token or a client certificate for a service."""
    identifies_clients: bool
    """It has users, or demands client certificates."""
    allows_anonymous: bool = False
    """The operator has said that anonymous clients are wanted."""

    @property
    def lends_credentials(self) -> bool:
        """Loopback is no exception, because the service itself refuses the other users of this machine."""
        return self.has_credentials and not (self.identifies_clients or self.allows_anonymous)
