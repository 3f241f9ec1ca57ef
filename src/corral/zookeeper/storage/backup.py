"""Reads a snapshot that is used as a backup. The result is the tree of one zxid, or the caller is told that it is not.

A fuzzy snapshot is right only together with its logs: alone, it may lack znodes that always existed.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.system.errors import DiskError, StorageError
from corral.zookeeper.storage.files import SnapshotFile, list_logs, parse_snapshot
from corral.zookeeper.storage.replay import apply_entry
from corral.zookeeper.storage.snapshot import SnapshotReader, load_tree
from corral.zookeeper.storage.snapshot_file import read_snapshot_bytes
from corral.zookeeper.storage.txnlog import read_from

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from corral.jute.owner import OwnerRules
    from corral.zookeeper.storage.snapshot import Trailer
    from corral.zookeeper.tree.datatree import DataTree

FUZZY: Final = (
    "the snapshot does not match its digest: it was written while the tree changed, so it may lack znodes or show half"
    " of a transaction"
)
_UNKNOWN: Final = (
    "the snapshot has no digest. If it was written while the tree changed, it may lack znodes or show half of a"
    " transaction"
)
_COMPRESSIONS: Final = {b"\x1f\x8b": "gz", b"\x82S": "snappy"}
"""By the first bytes, because a snapshot that came over HTTP can have any name."""


class Backup(NamedTuple):
    """The tree in a snapshot."""

    tree: DataTree
    is_consistent: bool | None
    """Whether it is the tree of its last zxid; None if nothing proves or disproves that."""

    @property
    def warning(self) -> str:
        """Why the tree may be wrong; empty if it is right."""
        return "" if self.is_consistent else _UNKNOWN if self.is_consistent is None else FUZZY


def read_backup(path: Path, rules: OwnerRules, log_directories: Iterable[Path] = ()) -> Backup:
    """Load a file. If it is fuzzy, complete it from the logs beside it or in ``log_directories``.

    Raises StorageError.
    """
    try:
        with path.open("rb") as file:
            compression = _COMPRESSIONS.get(file.read(2), "")
    except OSError as error:
        raise StorageError(error.strerror or str(error), path) from None
    content = read_snapshot_bytes(SnapshotFile(0, path, compression))
    named = parse_snapshot(path)
    if named is None:
        # Only the name says where a replay would have to begin.
        return decode_backup(content, path, rules)
    for directory in filter(list_logs, dict.fromkeys((path.parent, *log_directories))):
        reader = SnapshotReader(content, path)
        tree = load_tree(reader, named.zxid, rules, digests=True)
        if reader.trailer.end_zxid <= named.zxid:
            return _judged(tree, reader.trailer)
        if _completes(tree, reader.trailer, directory):
            return Backup(tree, is_consistent=True)
    return decode_backup(content, path, rules, named.zxid)


def decode_backup(content: bytes, path: Path, rules: OwnerRules, zxid: int = 0) -> Backup:
    """Load uncompressed content without logs. ``zxid`` is the one in its name. Raises StorageError."""
    reader = SnapshotReader(content, path)
    return _judged(load_tree(reader, zxid, rules, digests=True), reader.trailer)


def _judged(tree: DataTree, trailer: Trailer) -> Backup:
    tree.last_zxid = max(tree.last_zxid, trailer.end_zxid)
    is_consistent = trailer.confirms(tree)
    if not is_consistent:
        # New transactions must come after every zxid that a znode shows.
        stats = (tree.persisted(path, node) for path, node in tree.walk())
        shown = max(max(mzxid, pzxid) for _, mzxid, *_, pzxid in stats)
        tree.last_zxid = max(tree.last_zxid, shown)
    return Backup(tree, is_consistent)


def _completes(tree: DataTree, trailer: Trailer, log_directory: Path) -> bool:
    """Replay the logs up to the end of the snapshot. Returns whether they lead to the tree that it names."""
    end = trailer.digest_zxid or trailer.end_zxid
    tree.notes_changes = False
    try:
        for zxid, entry in read_from(log_directory, tree.last_zxid):
            if zxid <= end:
                apply_entry(tree, zxid, entry)
            if zxid >= end:
                break
    except DiskError:
        raise
    except (StorageError, struct.error, ValueError, IndexError):
        return False
    tree.rebuild_quotas()
    # The zxid that begins an epoch is in no log.
    has_arrived = tree.last_zxid == end or (trailer.has_digest and not end & 0xFFFFFFFF)
    return has_arrived and (not trailer.has_digest or tree.digest == trailer.digest)
