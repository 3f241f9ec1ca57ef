"""Prepares a transaction of several records: a multi, or one of ClickHouse Keeper's writes.

Sources: PrepRequestProcessor, and Keeper's KeeperStorageImpl.cpp.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.jute.errors import (
    BadArgumentsError,
    BadVersionError,
    ErrorCode,
    KeeperError,
    MarshallingError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    UndecodableError,
)
from corral.jute.keeper import KEEPER_WRITES, NO_LIMIT, KeeperOp
from corral.jute.ops import CHECK, CREATE, CREATE_CONTAINER, DELETE, ERROR, CreateMode, Permission
from corral.jute.paths import RESERVED, parent_of, validate_path
from corral.jute.primitives import JuteError, Reader
from corral.jute.records import CreateRequest, ErrorTxn, MultiTxn, PathVersionRequest, SubTxn
from corral.zookeeper.tree.acl import check_expansion
from corral.zookeeper.tree.keeper_txns import label
from corral.zookeeper.tree.write_requests import CREATES, acl_length, path_and_int, split_multi
from corral.zookeeper.tree.znode import STAT, STAT_SIZE

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.zookeeper.tree.pending import Pending, PendingStates

DESCENDANTS_MAX: Final = 20_000
"""The most descendants that all recursive removals examine until the next batch is applied. A few short requests could
otherwise block the leader until its followers give up."""
_DESCENDANTS_MIN: Final = 100
"""Each request may examine this many, so that a large removal does not make the small ones of others fail."""
_TXN_BYTES: Final = 48
"""A multi's header, number of records and digest."""
_PART_BYTES: Final = 8
"""The type and the length of a record."""


class MultiPreparer:
    """Prepares one request. Its caller takes back the changes if it raises an error, or if ``has_failed``.

    ``prepare`` makes the record for one of Apache's operations, and ``check_access`` checks a permission of the client.
    A transaction with Keeper's writes has at most ``max_bytes``, so that Apache's servers can read it.
    ``descendants`` counts those that recursive removals have examined since a batch was applied.
    """

    def __init__(
        self,
        states: PendingStates,
        *,
        prepare: Callable[[int, bytes], bytes],
        check_session: Callable[[], None],
        check_access: Callable[[Pending, int], None],
        max_bytes: int,
        descendants: int,
    ) -> None:
        self._states = states
        self._prepare = prepare
        self._check_session = check_session
        self._check_access = check_access
        self._room = max_bytes - _TXN_BYTES
        self._has_labels = False
        self._added_bytes = self._added_entries = 0
        self.descendants = descendants
        self._descendants_max = max(DESCENDANTS_MAX, descendants + _DESCENDANTS_MIN)
        self._new_children: dict[bytes, dict[bytes, None]] | None = None
        """The znodes that pending writes may have created, by parent; None until a removal needs them."""
        self.has_failed = False

    def record(self, op: int, body: bytes) -> bytes:
        """The record of the transaction."""
        if op in KEEPER_WRITES:
            return MultiTxn(self._operation(op, body, is_single=True)).to_bytes()
        operations = split_multi(body)
        done: list[list[SubTxn]] = []
        try:
            for each in operations:
                done.append(self._operation(*each, is_single=False))  # noqa: PERF401 - an error needs the earlier ones
        except MarshallingError:
            raise
        except KeeperError as error:
            self.has_failed = True
            # A failed multi has exactly one record for each operation.
            codes = [error.code] + [ErrorCode.RUNTIME_INCONSISTENCY] * (len(operations) - len(done) - 1)
            errors = [SubTxn(ERROR, ErrorTxn(code).to_bytes()) for code in codes]
            return MultiTxn([txns[0] for txns in done] + errors).to_bytes()
        return MultiTxn([txn for txns in done for txn in txns]).to_bytes()

    def _operation(self, op: int, body: bytes, *, is_single: bool) -> list[SubTxn]:
        if op in KEEPER_WRITES:
            self._has_labels = True
            given, number = path_and_int(body)
            self._check_session()
            path = validate_path(given)
            try:
                txns = self._keeper_write(op, path, number, body)
            except JuteError:
                raise UndecodableError from None
            txns.insert(0, label(op, path, len(txns), is_single=is_single))
        else:
            txns = [self._write(op, body)]
        self._room -= sum(_PART_BYTES + len(txn.data or b"") for txn in txns)
        if self._has_labels and self._room < 0:
            # After NotEmpty, ClickHouse removes the subtree in steps.
            error = NotEmptyError if op == KeeperOp.REMOVE_RECURSIVE else BadArgumentsError
            raise error("the transaction would exceed jute.maxbuffer")
        return txns

    def _write(self, op: int, body: bytes) -> SubTxn:
        record = self._prepare(op, body)
        if op in CREATES:
            self._added_bytes += len(record) - len(body)
            self._added_entries += acl_length(record) - acl_length(body)
            check_expansion(self._added_bytes, self._added_entries)
            if self._new_children is not None:
                path = Reader(record).read_buffer() or b""
                self._new_children.setdefault(parent_of(path), {})[path] = None
        return SubTxn(op, record)

    def _keeper_write(self, op: int, path: bytes, number: int, body: bytes) -> list[SubTxn]:
        """``number`` follows the path in the request: a version or a limit."""
        if op == KeeperOp.CREATE_IF_NOT_EXISTS:
            return self._create_if_not_exists(path, body)
        if op == KeeperOp.REMOVE_RECURSIVE:
            doomed = self._subtree(path, number & NO_LIMIT)
            return [self._write(DELETE, PathVersionRequest(each, -1).to_bytes()) for each in reversed(doomed)]
        if op == KeeperOp.TRY_REMOVE:
            try:
                return [self._write(DELETE, body)]
            except (NoNodeError, BadVersionError, NotEmptyError):
                return []
        state = self._states.find(path)
        if op == KeeperOp.CHECK_STAT:
            expected = Reader(body, 8 + len(path)).read_struct(STAT)
            self._prepare(CHECK, body)
            assert state is not None
            if any(wanted not in (-1, actual) for wanted, actual in zip(expected, state.stat, strict=True)):
                raise BadVersionError
        elif state is not None:
            self._check_access(state, Permission.READ)
            if number in (-1, state.version):
                raise NodeExistsError
        return []

    def _create_if_not_exists(self, path: bytes, body: bytes) -> list[SubTxn]:
        flags = CreateRequest.from_bytes(body).flags
        if flags not in (CreateMode.PERSISTENT, CreateMode.EPHEMERAL, CreateMode.CONTAINER):
            raise BadArgumentsError(f"createIfNotExists cannot have the flags {flags}")
        parent = self._states.find(parent_of(path))
        if parent is None or self._states.find(path) is None:
            return [self._write(CREATE_CONTAINER if flags == CreateMode.CONTAINER else CREATE, body)]
        # As in Keeper, the unused ACL is not examined. No limit would count its expansion.
        self._check_access(parent, Permission.CREATE)
        return []

    def _subtree(self, top: bytes, limit: int) -> list[bytes]:
        """The znodes that a recursive removal deletes, parents first."""
        if top in RESERVED:
            raise BadArgumentsError(f"{top!r} cannot be deleted")
        find = self._states.find
        if (parent := find(parent_of(top))) is not None:
            self._check_access(parent, Permission.DELETE)
        paths = [] if find(top) is None else [top]
        limit = min(limit, self._room // (_PART_BYTES + 4 + len(top)))
        for path in paths:
            state = find(path)
            assert state is not None
            self._check_access(state, Permission.DELETE)
            if len(paths) + state.child_count > limit or self.descendants + state.child_count > self._descendants_max:
                raise NotEmptyError
            if state.child_count:
                self.descendants += state.child_count
                paths += self._children(path, state)
        return paths

    def _children(self, path: bytes, state: Pending) -> Sequence[bytes]:
        """The children that a znode will have. The subtree is deleted afterwards, or the request fails."""
        states = self._states
        node = states.tree.nodes.get(path)
        children: dict[bytes, None] = {}
        # With another czxid, pending writes have deleted the applied znode and all its children.
        if node is not None and node.children is not None and STAT.unpack(node.body[-STAT_SIZE:])[0] == state.stat[0]:
            children = dict.fromkeys(filter(states.find, node.children.paths))
        if len(children) < state.child_count:
            if self._new_children is None:
                self._new_children = {}
                for each in filter(None, states.unapplied()):
                    self._new_children.setdefault(parent_of(each), {})[each] = None
            children |= dict.fromkeys(filter(states.find, self._new_children.pop(path, ())))
        return list(children)
