"""Several writes that are done together or not at all."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.client.errors import KeeperError, RuntimeInconsistencyError, TransactionError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.operations.keeper_extensions import encode_limit, require
from corral.client.operations.multi import add_operation, decode_results, finish
from corral.client.results import DEFAULT_ACL, Created, Stat
from corral.jute import records
from corral.jute.keeper import (
    KEEPER_WRITES,
    KeeperFeature,
    KeeperOp,
    feature_of,
)
from corral.jute.ops import CHECK, DELETE, MULTI, SET_DATA

if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import TracebackType
    from typing import Self

    from corral.client.client import Client
    from corral.client.results import Acl


@with_kazoo_hints
class Transaction:
    """Collects writes, and commits them at the end of the ``async with`` block, unless the block fails.

        async with zk.transaction() as t:
            t.check("/config", version=4)
            t.set("/config", b"new")
            t.create("/config/history-", b"old", sequential=True)
        path = t.results[2]

    Afterwards ``results`` has the result of each operation: the path of a new znode, the stat of a changed one, or
    None.

    :meth:`check_absent`, :meth:`check_stat`, :meth:`create_if_absent`, :meth:`try_delete` and :meth:`delete_tree` are
    extensions of ClickHouse Keeper. Their result is None.

    The commit raises:
        UnimplementedError: the server does not offer such an extension, and nothing has been done.
        TransactionError: an operation was refused, and nothing has been done. The exception names the operation.
        ConnectionLoss: either all operations have been done, or none.
    """

    def __init__(self, client: Client) -> None:
        self._requests = client._requests
        self._encode = self._requests.encode
        self._body = bytearray()
        self._paths: list[str] = []
        self._is_over = False
        self._needed = KeeperFeature.NONE
        self.results: list[Created | Stat | None] = []

    def __repr__(self) -> str:
        return f"<Transaction of {len(self._paths)} operations{', over' if self._is_over else ''}>"

    def __len__(self) -> int:
        return len(self._paths)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None and not self._is_over:
            await self.commit()
        self._is_over = True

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
        code, body = self._encode.create(
            path, data, acl=acl, ephemeral=ephemeral, sequential=sequential, container=container, ttl=ttl
        )
        self._add(code, body, path)

    def set(self, path: str, data: bytes, *, version: int | None = None) -> None:
        """Add a change of a znode's data."""
        self._add(SET_DATA, self._encode.set(path, data, version), path)

    def delete(self, path: str, *, version: int | None = None) -> None:
        """Add the deletion of a znode."""
        self._add(DELETE, self._encode.versioned(path, version), path)

    def check(self, path: str, *, version: int | None = None) -> None:
        """Add a condition: the znode must exist, and have this version if one is given."""
        self._add(CHECK, self._encode.versioned(path, version), path)

    def check_absent(self, path: str) -> None:
        """Add a condition: the znode must not exist. It fails with NodeExistsError."""
        self._add(KeeperOp.CHECK_NOT_EXISTS, self._encode.versioned(path, None), path)

    def check_stat(self, path: str, stat: Stat) -> None:
        """Add a condition: the znode must have this stat, apart from fields that are -1. It fails with BadVersionError.

        Unlike a version, a stat also shows that children have changed, or that the znode was replaced.
        """
        self._add(KeeperOp.CHECK_STAT, self._encode.versioned(path, None) + records.Stat(*stat).to_bytes(), path)

    def create_if_absent(
        self, path: str, data: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL, ephemeral: bool = False
    ) -> None:
        """Add the creation of a znode. If the znode exists, it stays as it is."""
        _, body = self._encode.create(path, data, acl=acl, ephemeral=ephemeral)
        self._add(KeeperOp.CREATE_IF_NOT_EXISTS, body, path)

    def try_delete(self, path: str, *, version: int | None = None) -> None:
        """Add a deletion that does nothing if the znode is missing, has another version, or has children."""
        self._add(KeeperOp.TRY_REMOVE, self._encode.versioned(path, version), path)

    def delete_tree(self, path: str, *, limit: int | None = None) -> None:
        """Add the deletion of a znode and everything below it. The znode need not exist.

        It fails with NotEmptyError if there are more than ``limit`` znodes, or their paths take more than about 1 MB.
        With over 100 descendants, it also fails if all such deletions in flight have over 20,000.
        """
        self._add(KeeperOp.REMOVE_RECURSIVE, self._encode.path(path) + encode_limit(limit), path)

    async def commit(self) -> list[Created | Stat | None]:
        """Do all operations and return their results. The ``async with`` block calls this at its end.

        Raises:
            TransactionError: nothing has been done.
            ConnectionLoss: either all operations have been done, or none.
            SessionExpired, RequestTooLargeError: nothing has been done.
        """
        if self._is_over:
            raise RuntimeError("the transaction is over; begin another one")
        self._is_over = True
        if not self._paths:
            return self.results
        if self._needed:
            await require(self._requests, self._needed)
        what = f"transaction of {len(self._paths)}"
        outcome = await self._requests.submit(MULTI, finish(self._body), self._decode, what, repeatable=False)
        failed = [(index, error) for index, error in enumerate(outcome) if isinstance(error, KeeperError)]
        if failed:
            # Every operation has an error then. Only one names the cause; the others say that another operation failed.
            cause = next((each for each in failed if not isinstance(each[1], RuntimeInconsistencyError)), failed[0])
            index, error = cause
            raise TransactionError(f"operation {index} of {len(outcome)}: {error}", index, outcome) from error
        self.results.extend(outcome)
        return self.results

    def _add(self, code: int, body: bytes, path: str) -> None:
        if self._is_over:
            raise RuntimeError("the transaction is over; begin another one")
        if code in KEEPER_WRITES:
            self._needed |= feature_of(code)
        add_operation(self._body, code, body)
        self._paths.append(path)

    def _decode(self, frame: bytes, start: int, end: int) -> list[Any]:
        return decode_results(frame, start, end, self._paths, self._encode.shown)
