"""The data of a new server, taken from a snapshot of another one."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from corral.jute.ops import OpCode
from corral.jute.owner import OwnerRules
from corral.jute.paths import CONFIG
from corral.jute.records import SetDataTxn
from corral.system.errors import StorageError
from corral.zookeeper.storage.files import SnapshotFile, parse_snapshot
from corral.zookeeper.storage.snapshot import SnapshotEncoder, SnapshotReader, load_tree
from corral.zookeeper.storage.snapshot_file import read_snapshot_bytes, write_snapshot
from corral.zookeeper.tree.datatree import DataTree

__all__ = ["read_tree", "write_tree"]

_COMPRESSIONS: Final = {b"\x1f\x8b": "gz", b"\x82S": "snappy"}
"""By the first bytes, because a snapshot that came over HTTP can have any name."""


def read_tree(path: Path, *, extended_types: bool) -> DataTree:
    """The tree in a snapshot, without the members of its ensemble. Raises StorageError."""
    named = parse_snapshot(path)
    try:
        with path.open("rb") as file:
            compression = _COMPRESSIONS.get(file.read(2), "")
    except OSError as error:
        raise StorageError(error.strerror or str(error), path) from None
    reader = SnapshotReader(read_snapshot_bytes(SnapshotFile(0, path, compression)), path)
    tree = load_tree(reader, named.zxid if named is not None else 0, OwnerRules(extended_types), digests=True)
    reached = max(tree.last_zxid, reader.trailer.last_zxid or 0, reader.trailer.digest_zxid or 0)
    if CONFIG in tree.nodes:
        # The new ensemble has other members, or other addresses.
        tree.apply(OpCode.SET_DATA, 0, 0, 0, SetDataTxn(CONFIG, b"", -1).to_bytes())
    tree.last_zxid = reached
    return tree


def write_tree(tree: DataTree, database: Path) -> Path:
    """Write the only snapshot of a new database. Raises StorageError."""
    return write_snapshot(database, SnapshotEncoder(tree, digests=True, last_zxid_section=False))
