"""The blocking twins of :mod:`corral.client.watch`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.watch import Watch as AsyncWatch
from corral.sync.lifetimes import Startable

if TYPE_CHECKING:
    from typing import Self

    from corral.client.watches import WatchEvent


__all__ = [
    "Watch",
]


class Watch(Startable, of=AsyncWatch):
    """Every event of a znode or a subtree, from start to close.

        with zk.watch("/services", recursive=True) as events:
            for event in events:
                ...

    ``for event in zk.watch(path)`` works, too; the watch then lasts as long as the client.

    Events that happen while the connection is lost are not delivered. One event of the kind
    :attr:`~corral.sync.client.EventKind.MISSED` stands for them. :meth:`Client.follow` and :meth:`Client.cache`
    read again what has changed: use them if you need every state rather than every event.
    """

    _original: AsyncWatch

    @property
    def path(self) -> str:
        return self._original.path

    def start(self) -> Self:
        """Set the watch. From then on no event is missed as long as the connection lasts.

        Raises ConnectionLoss or SessionExpired if there is no connection in time. If the call fails or is cancelled,
        the watch is not set and can be started again.
        """
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """End the watch, also on the server unless other watches of this client need it there."""
        self._portal.leave(self._original.close)

    def __iter__(self) -> Self:
        self._original.__aiter__()
        return self

    def __next__(self) -> WatchEvent:
        with self._turn:
            return self._portal.next(self._original.__anext__)
