"""The blocking twins of :mod:`corral.recipes.naming`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.naming import Names as AsyncNames
from corral.sync.client import Client
from corral.sync.lifetimes import Closable

if TYPE_CHECKING:
    from corral.client import Znode


__all__ = [
    "Names",
]


class Names(Closable, of=AsyncNames):
    """The names of one namespace::

        names = corral.sync.recipes.Names(zk, "/names")
        names.register("billing/db", b"db7.example:5432")
        print(names.look_up("billing/db").data)

    Changes are made exactly once, even if the connection is lost. If the session ends while a request is in flight,
    ConnectionLoss is raised: the change may or may not have been made. The same is true after a cancellation.
    """

    _original: AsyncNames

    def __init__(self, zk: Client, namespace: str) -> None:
        """Prepare it; nothing is sent."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncNames, zk._original, namespace))

    @property
    def namespace(self) -> str:
        return self._original.namespace

    def close(self) -> None:
        """Delete this object's receipts. The names stay. Without this call, the receipts end with the session."""
        self._portal.leave(self._original.close)

    def path(self, name: str) -> str:
        """The znode of a name. Raises BadArgumentsError if a part of the name is empty or begins with a dot."""
        return self._portal.run(self._original.path, name)

    def register(self, name: str, data: bytes = b"", *, ephemeral: bool = False) -> int:
        """Register a free name. Returns the zxid, which is larger for each later owner of the name.

        An ``ephemeral`` name ends with the session, and cannot have names below it.

        Raises NodeExistsError if the name is taken, or if it should be ephemeral and there are names below it.
        """
        return self._portal.call(self._original.register, name, data, ephemeral=ephemeral)

    def unregister(self, name: str) -> None:
        """Remove a name, also one of another client. Names below it stay. Raises NoNodeError if it is free."""
        self._portal.call(self._original.unregister, name)

    def look_up(self, name: str) -> Znode:
        """The data of a name, and the stat of its znode. Raises NoNodeError if it is not registered."""
        return self._portal.call(self._original.look_up, name)

    def list_names(self, below: str = "", *, recursive: bool = False) -> list[str]:
        """The full names directly below a name, or below the namespace: sorted, with folders. Empty if there are none.

        With ``recursive``: all registered names below it, without folders.
        """
        return self._portal.call(self._original.list_names, below, recursive=recursive)

    def move(self, name: str, new_name: str) -> int:
        """Rename a name or a folder with everything below it, in one transaction. Returns the zxid.

        Other clients see either the old names or the new ones. The new znodes have the data, the ACLs and the kinds of
        the old ones.

        Raises:
            NoNodeError: the name or folder does not exist.
            NodeExistsError: the new name is taken, or is a folder.
            RequestTooLargeError: there are too many names for one transaction; nothing has been done.
            BadArgumentsError: the new name is the old one or below it, or an ephemeral name belongs to another client's
                session.
        """
        return self._portal.call(self._original.move, name, new_name)
