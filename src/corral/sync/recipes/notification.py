"""The blocking twins of :mod:`corral.recipes.notification`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.notification import Listener as AsyncListener
from corral.recipes.notification import notify as async_notify
from corral.sync.client import Client
from corral.sync.lifetimes import Startable

if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.notification import Notice


__all__ = [
    "Listener",
    "notify",
]


class Listener(Startable, of=AsyncListener):
    """Receives notifications, even after lost connections and sessions::

        with Listener(zk, "/bells/reload") as listener:
            for notice in listener:
                ...

    It begins with the first notification after its start. A listener that is slow or was away gets the newest one,
    and the number of those it has missed. Use a :class:`~corral.sync.recipes.Topic` to get all messages.
    """

    _original: AsyncListener

    def __init__(self, zk: Client, path: str) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncListener, zk._original, path))

    @property
    def path(self) -> str:
        return self._original.path

    def start(self) -> Self:
        """Begin to listen. ``with`` calls this. Raises NoAuthError."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop listening. The iteration ends."""
        self._portal.leave(self._original.close)

    def __iter__(self) -> Self:
        self._original.__aiter__()
        return self

    def __next__(self) -> Notice:
        with self._turn:
            return self._portal.next(self._original.__anext__)


def notify(zk: Client, path: str, data: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
    """Send ``data`` to all listeners of ``path``. It replaces the last message. ``acl`` is used when the znode is
    created.

    Continues after lost connections and sessions; the message may then arrive twice. If the call is cancelled, the
    message may or may not arrive.
    """
    zk._portal.call(async_notify, zk._original, path, data, acl=acl)
