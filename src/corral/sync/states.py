"""The blocking twins of :mod:`corral.client.states`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from corral.client.states import Session as AsyncSession
from corral.sync.twin import Twin

__all__ = [
    "Session",
]


class Session(Twin[AsyncSession], of=AsyncSession):
    """One session, from its first connection to its end. After a lost session the client begins another one."""

    @property
    def id(self) -> int:
        """A signed number, as in ``Stat.ephemeral_owner``."""
        return self._original.id

    @property
    def password(self) -> bytes:
        return self._original.password

    @property
    def timeout(self) -> float:
        """In seconds, as the server has decided."""
        return self._original.timeout

    @property
    def read_only(self) -> bool:
        """Whether only servers without an ensemble have known this session."""
        return self._original.read_only

    def __str__(self) -> str:
        return str(self._original)

    @property
    def has_ended(self) -> bool:
        """Whether the session has expired or been closed."""
        return self._original.has_ended

    def ended(self) -> None:
        """Wait until the session has expired or been closed."""
        self._portal.call(self._original.ended)
