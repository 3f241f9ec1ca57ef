"""Applying entries of the transaction log to the tree: at the start, and on members that learn from a leader."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.jute.errors import KeeperError
from corral.jute.ops import ERROR
from corral.system.native import NATIVE
from corral.zookeeper.storage.txnlog.format import TXN_DIGEST, TXN_HEADER
from corral.zookeeper.tree.digest import DIGEST_VERSION

if TYPE_CHECKING:
    from corral.zookeeper.tree.datatree import DataTree

_HEADER_SIZE: Final = TXN_HEADER.size
_SMALLEST_WITH_DIGEST: Final = TXN_HEADER.size + TXN_DIGEST.size
_read_header = TXN_HEADER.unpack_from
_read_digest = TXN_DIGEST.unpack_from

_apply_plain: Final = None if NATIVE is None else NATIVE.apply_entry
"""Applies an entry if that is plain work; see ``native/zookeeper/replay.c``."""


# Bypassed by C
def apply_entry(tree: DataTree, zxid: int, entry: bytes) -> tuple[int, int, int, int, bytes]:
    """Apply a transaction; returns session id, xid, type, and for the client the error code and the reply's body.

    A snapshot is taken while the tree changes, so it may already contain what the transaction does: then the
    transaction cannot be applied again, and nothing happens.
    Raises struct.error, ValueError or IndexError if the entry cannot be decoded.
    """
    if _apply_plain is not None:
        applied = _apply_plain(tree, zxid, entry)
        if applied is not None:
            return applied
    session_id, xid, _, time_ms, txn_type = _read_header(entry)
    if txn_type == ERROR:
        tree.last_zxid = zxid
        error = int.from_bytes(entry[_HEADER_SIZE : _HEADER_SIZE + 4], "big", signed=True)
        return session_id, xid, txn_type, error, b""
    try:
        reply = tree.apply(txn_type, zxid, time_ms, session_id, entry, _HEADER_SIZE)
    except KeeperError:
        reply = b""
    return session_id, xid, txn_type, 0, reply


def digest_of(entry: bytes) -> int | None:
    """The tree's digest after the transaction, as the server that wrote the entry computed it; None if it has none."""
    if len(entry) <= _SMALLEST_WITH_DIGEST:
        return None
    version, digest = _read_digest(entry, len(entry) - TXN_DIGEST.size)
    return digest if version == DIGEST_VERSION else None
