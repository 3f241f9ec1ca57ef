"""A name service: hierarchical names below a namespace, each with some data.

The name ``a/b/c`` is the znode ``NAMESPACE/a/b/c``. If ``a/b`` is not registered, it is a *folder*: a znode without
data (NULL), which is deleted after the last name below it. ``NAMESPACE/.receipts`` makes changes exact; see
:mod:`corral.recipes.receipts`.
"""

from __future__ import annotations

import asyncio
import functools
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.client import NULL, BadArgumentsError, ConnectionLoss, SessionExpired, Stat, Znode
from corral.client.errors import BadVersionError, NodeExistsError, NoNodeError, NotEmptyError, TransactionError
from corral.client.lifetimes import Closable
from corral.jute.owner import OwnerKind
from corral.recipes.receipts import Receipts
from corral.recipes.retry import retry

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.client import Acl, Client, Transaction

_RECEIPTS: Final = ".receipts"


class _Node(NamedTuple):
    """A znode that is being moved. Its path is relative to the moved name."""

    path: str
    data: bytes
    stat: Stat
    acl: list[Acl]


class Names(Closable):
    """The names of one namespace::

        names = corral.recipes.Names(zk, "/names")
        await names.register("billing/db", b"db7.example:5432")
        print((await names.look_up("billing/db")).data)

    Changes are made exactly once, even if the connection is lost. If the session ends while a request is in flight,
    ConnectionLoss is raised: the change may or may not have been made. The same is true after a cancellation.
    """

    def __init__(self, zk: Client, namespace: str) -> None:
        """Prepare it; nothing is sent."""
        zk.check_path(namespace)
        self._zk = zk
        self.namespace: str = namespace.rstrip("/")
        self._receipts = Receipts(zk, f"{self.namespace}/{_RECEIPTS}")

    def __repr__(self) -> str:
        return f"<Names {self.namespace or '/'}>"

    async def close(self) -> None:
        """Delete this object's receipts. The names stay. Without this call, the receipts end with the session."""
        await self._receipts.close()

    def path(self, name: str) -> str:
        """The znode of a name. Raises BadArgumentsError if a part of the name is empty or begins with a dot."""
        if not isinstance(name, str):
            raise TypeError(f"a name is a str, not {name!r}")
        if any(not part or part.startswith(".") for part in name.split("/")):
            raise BadArgumentsError(f"{name!r} is not a valid name: its parts must not be empty or begin with a dot")
        path = f"{self.namespace}/{name}"
        self._zk.check_path(path)
        return path

    # Registering

    async def register(self, name: str, data: bytes = b"", *, ephemeral: bool = False) -> int:
        """Register a free name. Returns the zxid, which is larger for each later owner of the name.

        An ``ephemeral`` name ends with the session, and cannot have names below it.

        Raises NodeExistsError if the name is taken, or if it should be ephemeral and there are names below it.
        """
        path = self.path(name)
        if data is NULL:
            raise BadArgumentsError(f"{name}: the data of a registered name cannot be NULL; use b'' for no data")
        folder: Stat | None = None
        while True:
            try:
                return await self._receipts.commit(self._registering(path, data, folder, ephemeral=ephemeral))
            except TransactionError as error:
                match error.__cause__:
                    case NoNodeError():
                        folder = None
                        await self._make_folders(path)
                    case NotEmptyError():
                        raise NodeExistsError(f"{name}: there are names below it, so it cannot be ephemeral") from None
                    case NodeExistsError() | BadVersionError():
                        znode = await self._find(path)
                        if znode is not None and znode.data is not NULL:
                            raise NodeExistsError(f"{name} is taken") from None
                        folder = znode.stat if znode is not None else None
                    case cause:
                        raise cause or error from None

    @staticmethod
    def _registering(path: str, data: bytes, folder: Stat | None, *, ephemeral: bool) -> Callable[[Transaction], None]:
        """If there is a ``folder``, it gets the data, or is replaced by an ephemeral znode."""

        def fill(transaction: Transaction) -> None:
            if folder is not None and not ephemeral:
                transaction.set(path, data, version=folder.version)
                return
            if folder is not None:
                transaction.delete(path, version=folder.version)
            transaction.create(path, data, ephemeral=ephemeral)

        return fill

    async def unregister(self, name: str) -> None:
        """Remove a name, also one of another client. Names below it stay. Raises NoNodeError if it is free."""
        path = self.path(name)
        while True:
            znode = await retry(self._zk, lambda: self._zk.get(path))
            if znode.data is NULL:
                raise NoNodeError(f"{name}: no such name")
            has_below = znode.stat.num_children > 0

            def fill(transaction: Transaction, stat: Stat = znode.stat, has_below: bool = has_below) -> None:
                if has_below:
                    transaction.set(path, NULL, version=stat.version)
                else:
                    transaction.delete(path, version=stat.version)

            try:
                await self._receipts.commit(fill)
            except TransactionError as error:
                # Another client has changed it meanwhile: look again.
                if not isinstance(error.__cause__, (BadVersionError, NoNodeError, NotEmptyError)):
                    raise error.__cause__ or error from None
            else:
                await self._prune(path)
                return

    # Asking

    async def look_up(self, name: str) -> Znode:
        """The data of a name, and the stat of its znode. Raises NoNodeError if it is not registered."""
        path = self.path(name)
        znode = await retry(self._zk, lambda: self._zk.get(path))
        if znode.data is NULL:
            raise NoNodeError(f"{name}: no such name")
        return znode

    async def list_names(self, below: str = "", *, recursive: bool = False) -> list[str]:
        """The full names directly below a name, or below the namespace: sorted, with folders. Empty if there are none.

        With ``recursive``: all registered names below it, without folders.
        """
        top = self.path(below) if below else self.namespace or "/"
        if recursive:
            return await retry(self._zk, lambda: self._list_all(top))
        try:
            children = await retry(self._zk, lambda: self._zk.get_children(top))
        except NoNodeError:
            return []
        prefix = f"{below}/" if below else ""
        return [prefix + name for name in sorted(children) if not name.startswith(".")]

    async def _list_all(self, top: str) -> list[str]:
        empty: list[str] = []
        found: list[str] = []
        try:
            async for path, listing in self._zk.walk(top):
                if path == top or path.startswith(f"{self.namespace}/."):
                    continue
                (found if listing.stat.data_length else empty).append(path)
        except NoNodeError:
            return []
        # A folder has NULL, and a name without data has b"": both have a length of 0.
        for path, znode in zip(empty, await self._zk.get_many(empty), strict=True):
            if isinstance(znode, Znode) and znode.data is not NULL:
                found.append(path)
        return sorted(path[len(self.namespace) + 1 :] for path in found)

    # Moving

    async def move(self, name: str, new_name: str) -> int:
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
        path, new_path = self.path(name), self.path(new_name)
        if f"{new_path}/".startswith(f"{path}/"):
            raise BadArgumentsError(f"{name} cannot be moved to {new_name}, which is the same name or below it")
        while True:
            nodes = await retry(self._zk, lambda: self._read_branch(path))
            self._refuse_foreign(nodes, path)
            try:
                zxid = await self._receipts.commit(self._moving(nodes, path, new_path))
            except TransactionError as error:
                if error.index == 0 and isinstance(error.__cause__, NodeExistsError):
                    znode = await self._find(new_path)
                    if znode is not None and (znode.data is not NULL or znode.stat.num_children):
                        raise NodeExistsError(f"{new_name} is taken") from None
                    await self._prune(f"{new_path}/")
                elif error.index == 0 and isinstance(error.__cause__, NoNodeError):
                    await self._make_folders(new_path)
                elif not isinstance(error.__cause__, (BadVersionError, NoNodeError, NotEmptyError)):
                    raise error.__cause__ or error from None
            else:
                await self._prune(path)
                return zxid

    def _moving(self, nodes: list[_Node], path: str, new_path: str) -> Callable[[Transaction], None]:
        def fill(transaction: Transaction) -> None:
            for node in nodes:
                is_ephemeral = node.stat.kind is OwnerKind.EPHEMERAL
                transaction.create(new_path + node.path, node.data, acl=node.acl, ephemeral=is_ephemeral)
            for node in reversed(nodes):
                transaction.delete(path + node.path, version=node.stat.version)

        return fill

    async def _read_branch(self, path: str) -> list[_Node]:
        """The znodes from ``path`` down, parents first. Raises NoNodeError if it does not exist."""
        while True:
            found = [at async for at, _ in self._zk.walk(path)]
            try:
                znodes = await asyncio.gather(*[self._zk.get(at) for at in found])
                lists = await asyncio.gather(*[self._zk.get_acl(at) for at in found])
            except NoNodeError:
                # A znode was deleted meanwhile. If all are gone, the walk raises NoNodeError.
                continue
            return [
                _Node(at[len(path) :], znode.data, znode.stat, access.acl)
                for at, znode, access in zip(found, znodes, lists, strict=True)
            ]

    def _refuse_foreign(self, nodes: list[_Node], path: str) -> None:
        session = self._zk.session
        for node in nodes:
            if node.stat.kind is OwnerKind.EPHEMERAL and (session is None or node.stat.ephemeral_owner != session.id):
                name = f"{path}{node.path}"[len(self.namespace) + 1 :]
                raise BadArgumentsError(f"{name} belongs to the session of another client: it cannot be moved")

    # Folders

    async def _find(self, path: str) -> Znode | None:
        try:
            return await retry(self._zk, lambda: self._zk.get(path))
        except NoNodeError:
            return None

    async def _make_folders(self, path: str) -> None:
        """Create the missing folders above ``path``."""
        await retry(self._zk, lambda: self._zk.ensure(self.namespace or "/"))
        folder = self.namespace
        for part in path[len(self.namespace) + 1 :].split("/")[:-1]:
            folder = f"{folder}/{part}"
            await retry(self._zk, functools.partial(self._make_folder, folder))

    async def _make_folder(self, path: str) -> None:
        try:
            await self._zk.create(path, NULL)
        except (NodeExistsError, NoNodeError):
            # NoNodeError: another client has just deleted the folder above. The caller tries again.
            return

    async def _prune(self, path: str) -> None:
        """Delete the empty folders above ``path``. A folder that remains does no harm."""
        while (path := path[: path.rindex("/")]) != self.namespace:
            try:
                znode = await self._zk.get(path)
                if znode.data is not NULL or znode.stat.num_children:
                    return
                await self._zk.delete(path, version=znode.stat.version)
            except (NoNodeError, NotEmptyError, BadVersionError, ConnectionLoss, SessionExpired):
                return
