"""The blocking twins of :mod:`corral.client.transaction`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.results import DEFAULT_ACL
from corral.client.transaction import Transaction as AsyncTransaction
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import TracebackType
    from typing import Self

    from corral.client.results import Acl, Created, Stat


__all__ = [
    "Transaction",
]


class Transaction(Twin[AsyncTransaction], of=AsyncTransaction):
    """Collects writes, and commits them at the end of the ``with`` block, unless the block fails.

        with zk.transaction() as t:
            t.check("/config", version=4)
            t.set("/config", b"new")
            t.create("/config/history-", b"old", sequential=True)
        path = t.results[2]

    Afterwards ``results`` has the result of each operation: the path of a new znode, the stat of a changed one, or
    None.

    :meth:`check_absent`, :meth:`check_stat`, :meth:`create_if_absent`, :meth:`try_delete` and :meth:`delete_tree`
    are extensions of ClickHouse Keeper. Their result is None.

    The commit raises:
        UnimplementedError: the server does not offer such an extension, and nothing has been done.
        TransactionError: an operation was refused, and nothing has been done. The exception names the operation.
        ConnectionLoss: either all operations have been done, or none.
    """

    @property
    def results(self) -> list[Created | Stat | None]:
        return self._original.results

    def __len__(self) -> int:
        return len(self._original)

    def __enter__(self) -> Self:
        self._portal.enter(self._original)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._portal.call(self._original.__aexit__, kind, error, trace)

    def create(
        self,
        path: str,
        data: bytes = b"",
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl: float | None = None,
    ) -> None:
        """Add the creation of a znode. The arguments are those of :meth:`corral.Client.create`."""
        self._original.create(
            path, data, acl=acl, ephemeral=ephemeral, sequential=sequential, container=container, ttl=ttl
        )

    def set(self, path: str, data: bytes, *, version: int | None = None) -> None:
        """Add a change of a znode's data."""
        self._original.set(path, data, version=version)

    def delete(self, path: str, *, version: int | None = None) -> None:
        """Add the deletion of a znode."""
        self._original.delete(path, version=version)

    def check(self, path: str, *, version: int | None = None) -> None:
        """Add a condition: the znode must exist, and have this version if one is given."""
        self._original.check(path, version=version)

    def check_absent(self, path: str) -> None:
        """Add a condition: the znode must not exist. It fails with NodeExistsError."""
        self._original.check_absent(path)

    def check_stat(self, path: str, stat: Stat) -> None:
        """Add a condition: the znode must have this stat, apart from fields that are -1. It fails with BadVersionError.

        Unlike a version, a stat also shows that children have changed, or that the znode was replaced.
        """
        self._original.check_stat(path, stat)

    def create_if_absent(
        self, path: str, data: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL, ephemeral: bool = False
    ) -> None:
        """Add the creation of a znode. If the znode exists, it stays as it is."""
        self._original.create_if_absent(path, data, acl=acl, ephemeral=ephemeral)

    def try_delete(self, path: str, *, version: int | None = None) -> None:
        """Add a deletion that does nothing if the znode is missing, has another version, or has children."""
        self._original.try_delete(path, version=version)

    def delete_tree(self, path: str, *, limit: int | None = None) -> None:
        """Add the deletion of a znode and everything below it. The znode need not exist.

        It fails with NotEmptyError if there are more than ``limit`` znodes, or their paths take more than about 1 MB.
        With over 100 descendants, it also fails if all such deletions in flight have over 20,000.
        """
        self._original.delete_tree(path, limit=limit)

    def commit(self) -> list[Created | Stat | None]:
        """Do all operations and return their results. The ``with`` block calls this at its end.

        Raises:
            TransactionError: nothing has been done.
            ConnectionLoss: either all operations have been done, or none.
            SessionExpired, RequestTooLargeError: nothing has been done.
        """
        return self._portal.call(self._original.commit)
