"""The znodes of a tree by path, in the order of their creation.

Without the C extension the table is a dict. With it (``native/zookeeper/znode_table.c``), a large tree is cheaper:

- Small znodes without children are packed while nobody uses them. A look-up makes a :class:`Znode` again, and that
  object stays in the table for as long as anybody refers to it.
- The table grows in small steps. A dict copies all its entries at once, while all clients wait.
- It may change during an iteration, so a snapshot needs no list of all paths.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, MutableMapping
from typing import Final, Protocol, TypeAlias, cast

from corral.system.native import NATIVE
from corral.zookeeper.tree.znode import Znode

ZnodeTable: TypeAlias = MutableMapping[bytes, Znode]

new_table: Final[Callable[[], ZnodeTable]] = (
    dict if NATIVE is None else type("ZnodeTable", (NATIVE.ZnodeTable, MutableMapping), {"__slots__": ()})
)


class Cursor(Protocol):
    """Iterates over the paths that a table had at the start and has kept since. It contains those that are to come."""

    def __iter__(self) -> Iterator[bytes]: ...

    def __next__(self) -> bytes: ...

    def __contains__(self, path: bytes, /) -> bool: ...


class DictCursor:
    """The :class:`Cursor` of a dict. Unlike that of the C extension, it must be told of each removal."""

    def __init__(self, table: ZnodeTable) -> None:
        self._ahead = dict.fromkeys(reversed(list(table)))

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        if not self._ahead:
            raise StopIteration
        return self._ahead.popitem()[0]

    def __contains__(self, path: bytes, /) -> bool:
        return path in self._ahead

    def discard(self, path: bytes) -> None:
        """Skip a path that is removed from the table."""
        self._ahead.pop(path, None)


def lasting_paths(table: ZnodeTable) -> Cursor:
    """The paths that the table has now, while it may change."""
    return DictCursor(table) if isinstance(table, dict) else cast("Cursor", iter(table))
