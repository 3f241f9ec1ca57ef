"""ClickHouse Keeper's feature flags and lists (source: KeeperStorageImpl.cpp)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from corral.jute.errors import BadArgumentsError, NoAuthError
from corral.jute.keeper import KEEPER, WRITE_FEATURES, ChildFilter, KeeperFeature
from corral.jute.ops import Permission
from corral.zookeeper.tree.acl import OPEN_ACL_ID
from corral.zookeeper.tree.znode import LENGTH, STAT, STAT_SIZE, Znode

if TYPE_CHECKING:
    from collections.abc import Collection

    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.context import ConnectionContext
    from corral.zookeeper.tree.datatree import DataTree

REPLY_MAX_BYTES: Final = 64 << 20
"""The longest reply beyond what the tree holds: a multi of 1 MB could read the same megabyte 50,000 times."""
_FRAME_MAX_BYTES: Final = 1 << 30
_BYTES_PER_RESULT: Final = 13 + STAT_SIZE
"""What the result of a multiRead has besides a znode's data."""
LONG_READ_MAX_BYTES: Final = 128 << 20
"""The longest multiRead of a client that has read the flags. ClickHouse puts a block of 65,409 keys into one."""
LONG_READS_MAX_BYTES: Final = 512 << 20
"""The same for all such requests that a server holds at one time."""
PARTS_MAX: Final = 250_000
"""The most operations in a multiRead beyond ``jute.maxbuffer``, which keep the event loop busy for about a second."""
VISITS_MAX: Final = 1_000_000
"""The most znodes that the lists of one request examine, because a filter can make much work for a short reply."""
_OFFERED: Final = sum(KeeperFeature)
_OWNER: Final = struct.Struct(">q16x")
"""The end of a Stat, from its ephemeralOwner on."""


class TooMuchError(BadArgumentsError):
    """Refuses a whole request, also if it is a multiRead."""


def feature_flags(context: ConnectionContext) -> Znode | None:
    """The znode of the flags; None if a user has a ``/keeper``. A stored one would reach Apache's servers."""
    if KEEPER in context.tree.nodes:
        return None
    flags = _OFFERED
    if not context.has_keeper_writes():
        flags &= ~WRITE_FEATURES.value
    if not context.tree.owner_rules.extended_types:
        flags &= ~KeeperFeature.CREATE_TTL.value
    return Znode(LENGTH.pack(2) + flags.to_bytes(2) + STAT.pack(0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0), OPEN_ACL_ID)


def reply_max_bytes(tree: DataTree) -> int:
    """The limit for a reply. It lets a client read each znode once, as it could in many requests without the flags."""
    return min(REPLY_MAX_BYTES + tree.data_size + _BYTES_PER_RESULT * len(tree.nodes), _FRAME_MAX_BYTES)


def _vector(items: list[bytes]) -> bytes:
    return b"".join([LENGTH.pack(len(items)), *items])


class Lists:
    """Builds the lists of one request, within that request's limits."""

    def __init__(self, context: ConnectionContext, connection: Connection) -> None:
        self._tree = context.tree
        self._access = context.access
        self._identities = connection.identities
        self._visits = self._size = 0
        self.size_max = reply_max_bytes(context.tree)
        self._is_readable = {OPEN_ACL_ID: True}

    def filtered(self, node: Znode, kind: int, details: tuple[bool, bool] | None) -> bytes:
        """Names and stat. With ``details``, the children's stats and data follow, each empty unless it is true."""
        if kind > max(ChildFilter):
            raise BadArgumentsError(f"the filter {kind} is not known")
        with_stat, with_data = details or (False, False)
        names, stats, data = [], [], []
        for path in self._children(node):
            child = self._visit(path)
            # Even whether a child is ephemeral is part of its stat.
            if (kind or with_stat or with_data) and not self._may_read(child):
                raise NoAuthError
            if kind and (kind == ChildFilter.EPHEMERAL) != any(_OWNER.unpack(child.body[-_OWNER.size :])):
                continue
            name = path.rpartition(b"/")[2]
            names.append(self._counted(LENGTH.pack(len(name)) + name))
            if with_stat:
                stats.append(self._counted(child.refreshed()[-STAT_SIZE:]))
            if with_data:
                data.append(self._counted(child.body[:-STAT_SIZE]))
        reply = _vector(names) + node.refreshed()[-STAT_SIZE:]
        return reply if details is None else reply + _vector(stats) + _vector(data)

    def recursive(self, top: Znode, limit: int) -> bytes:
        """The first ``limit`` paths below a znode, breadth first, without subtrees that the client may not read."""
        paths: list[bytes] = []
        parents = [top]
        for parent in parents:
            for path in self._children(parent):
                if len(paths) == limit:
                    return _vector(paths)
                child = self._visit(path)
                if self._may_read(child):
                    paths.append(self._counted(LENGTH.pack(len(path)) + path))
                    if child.children is not None:
                        parents.append(child)
        return _vector(paths)

    @staticmethod
    def _children(node: Znode) -> Collection[bytes]:
        return () if node.children is None else node.children.paths

    def _may_read(self, node: Znode) -> bool:
        if node.acl not in self._is_readable:
            acl = self._tree.acls.entries(node.acl)
            self._is_readable[node.acl] = self._access.permits(acl, Permission.READ, self._identities)
        return self._is_readable[node.acl]

    def _visit(self, path: bytes) -> Znode:
        self._visits += 1
        if self._visits > VISITS_MAX:
            raise TooMuchError(f"a request lists more than {VISITS_MAX} znodes")
        return self._tree.nodes[path]

    def _counted(self, piece: bytes) -> bytes:
        self._size += len(piece)
        if self._size > self.size_max:
            raise TooMuchError(f"a list takes more than {self.size_max} bytes")
        return piece
