"""The znodes of a tree as of one zxid, read piece by piece while the tree changes (copy-on-write)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.system.native import Shared, shared_with_c
from corral.zookeeper.tree.znode_table import Cursor, DictCursor, lasting_paths

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.zookeeper.tree.znode_table import ZnodeTable


@shared_with_c("in_view")
class TreeView:
    """What one reader has yet to read. The tree keeps it up to date while it is in ``DataTree.views``."""

    __slots__ = ("_encode", "old", "paths")

    def __init__(self, table: ZnodeTable, encode: Callable[[bytes], bytes]) -> None:
        """``encode`` returns the present state of a path's znode."""
        self._encode = encode
        self.paths: Shared[Cursor] = lasting_paths(table)
        self.old: Shared[dict[bytes, bytes]] = {}
        """Znodes that have changed or were removed before they were read, as they were at the start."""

    def keep(self, path: bytes, *, is_removed: bool) -> None:
        """Keep a znode that is about to change, unless it was read or kept already."""
        paths = self.paths
        if path in paths and path not in self.old:
            self.old[path] = self._encode(path)
        if is_removed and isinstance(paths, DictCursor):
            paths.discard(path)
