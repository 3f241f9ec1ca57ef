"""Snapshots of the tree: the format, written piece by piece and read in one go (sources: FileSnap, DataTree).

    int "ZKSN" | int 2 | long -1                                              header
    int count | count x (long session id, int timeout in ms)                  sessions
    int count | count x (long number, vector of ACL)                          ACL table
    (ustring path, buffer data, long ACL number, StatPersisted)*  "/"         znodes, parents first; the root is ""
    seal                                                                      long Adler-32 of all before | "/"
    [long zxid, int digest version, long digest  seal]                        if digests are kept
    [long last zxid  seal]                                                    since 3.9

A snapshot that this module encodes is the tree of the zxid in its name, even if the tree changes meanwhile. Those of
Apache's server and of Corral up to 0.3 are fuzzy: they have parts of later transactions, and replaying the log from the
zxid in the name makes up for that. Their last two sections say where the tree was when the last znode had been written.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.jute.checksums import adler32, crc32
from corral.jute.paths import path_units
from corral.jute.primitives import JuteError, Reader
from corral.system.errors import StorageError
from corral.system.native import NATIVE
from corral.zookeeper.tree.acl import decode_acl, encode_acl
from corral.zookeeper.tree.datatree import DataTree
from corral.zookeeper.tree.digest import DIGEST_MASK, DIGEST_VERSION
from corral.zookeeper.tree.view import TreeView
from corral.zookeeper.tree.znode import LENGTH, STAT, STAT_SIZE, Children, Znode

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from corral.jute.owner import OwnerRules

MAGIC: Final = 0x5A4B534E
VERSION: Final = 2
DBID: Final = -1
HEADER: Final = struct.Struct(">iiq")
UNKNOWN_ACL_ID: Final = 0
"""A number without an ACL, which grants nothing."""
ROOT_MARK: Final = b"\x00\x00\x00\x01/"
"""The ustring ``/``: ends the znodes, and each seal."""
SEAL_SIZE: Final = 8 + len(ROOT_MARK)
SMALLEST: Final = HEADER.size + 8 + len(ROOT_MARK) + SEAL_SIZE
_SESSION = struct.Struct(">qi")
_LONG = struct.Struct(">q")
_DIGEST = struct.Struct(">qiq")
_NODE_TAIL = struct.Struct(">qqqqqiiiqq")
_COUNTS = struct.Struct(">ii")
_CVERSION_AND_OWNER = struct.Struct(">iiq")


class SnapshotError(StorageError):
    """A snapshot is incomplete or damaged."""


def seal(checksum: int) -> bytes:
    """What stands after each section: the Adler-32 of every byte before it."""
    return _LONG.pack(checksum) + ROOT_MARK


class SnapshotEncoder:
    """Serialises the tree of ``zxid``, the present one, in pieces between which the tree may change.

    Call :meth:`close` if not all pieces are taken.
    """

    def __init__(self, tree: DataTree, *, digests: bool, last_zxid_section: bool) -> None:
        self.tree = tree
        self.zxid = tree.last_zxid
        self.digests = digests
        self.last_zxid_section = last_zxid_section
        self._digest = tree.digest
        self._view = TreeView(tree.nodes, lambda path: _encode_znodes(tree, [path], {}))
        tree.views.append(self._view)
        self._removed: Iterator[bytes] | None = None
        self.total = len(tree.nodes) - 1
        """The number of znodes."""

    def head(self) -> bytes:
        """Header, sessions and ACL table: the first piece, to be taken before the tree changes."""
        tree = self.tree
        parts = [HEADER.pack(MAGIC, VERSION, DBID), LENGTH.pack(len(tree.sessions))]
        parts.extend(_SESSION.pack(session_id, timeout_ms) for session_id, timeout_ms in tree.sessions.items())
        acls = tree.acls.items()
        parts.append(LENGTH.pack(len(acls)))
        for acl_id, encoded in acls:
            parts.append(_LONG.pack(acl_id))
            parts.append(encoded)
        return b"".join(parts)

    def nodes(self, count: int) -> bytes | None:
        """The next znodes, at most ``count`` of them; None when all are written."""
        view = self._view
        paths = list(islice(view.paths, count))
        if not paths:
            if self._removed is None:
                self.close()
                # The znodes that are left were removed, and so were their children. Sorted, parents come first.
                self._removed = iter(sorted(view.old))
            paths = list(islice(self._removed, count))
        return _encode_znodes(self.tree, paths, view.old) if paths else None

    def close(self) -> None:
        """Let the tree keep no more old znodes for this snapshot."""
        if self._view in self.tree.views:
            self.tree.views.remove(self._view)

    def sections(self) -> list[bytes]:
        """What follows the znodes, each section to be sealed; the first is the end mark of the znodes."""
        sections = [ROOT_MARK]
        if self.digests:
            sections.append(_DIGEST.pack(self.zxid, DIGEST_VERSION, _signed(self._digest)))
        if self.last_zxid_section:
            sections.append(_LONG.pack(self.zxid))
        return sections


# Twin in C: encode_znodes in native/zookeeper/snapshot.c
def _encode_znodes(tree: DataTree, paths: list[bytes], old: dict[bytes, bytes]) -> bytes:
    """The znodes of some paths. Those that ``old`` has are taken out of it instead."""
    if NATIVE is not None:
        return NATIVE.encode_znodes(tree, paths, old)
    find = tree.nodes.get
    special = tree.special_owners
    pack_length = LENGTH.pack
    pack_long = _LONG.pack
    parts: list[bytes] = []
    add = parts.append
    for path in paths:
        if path in old:
            add(old.pop(path))
            continue
        node = find(path)
        if node is None or path == b"/":
            continue
        body = node.body
        at = len(body) - STAT_SIZE
        add(pack_length(len(path)))
        add(path)
        add(body[:at])
        add(pack_long(node.acl))
        if node.children is None and not special:
            add(body[at:-16])
            add(body[-8:])
        else:
            add(_NODE_TAIL.pack(0, *tree.persisted(path, node))[8:])
    return b"".join(parts)


def _signed(value: int) -> int:
    return value - (1 << 64) if value >= 1 << 63 else value


@dataclass(slots=True)
class Trailer:
    """What a snapshot says of itself after its znodes. ``digest`` is that of the tree at ``digest_zxid``."""

    digest_zxid: int | None = None
    digest_version: int | None = None
    digest: int | None = None
    last_zxid: int | None = None
    lacks_acls: bool = False
    seals: int = 0

    @property
    def end_zxid(self) -> int:
        """The last transaction of which the snapshot may have parts; 0 if it does not say."""
        return max(self.last_zxid or 0, self.digest_zxid or 0)

    @property
    def has_digest(self) -> bool:
        """Whether there is a digest to compare. Apache's server writes zeros until it has applied a transaction."""
        return self.digest is not None and bool(self.digest or self.digest_zxid)

    def confirms(self, tree: DataTree) -> bool | None:
        """Whether the loaded tree is that of :attr:`end_zxid`; None without a digest. The tree must have its digest."""
        if not self.has_digest:
            return None
        # The digest does not cover ACLs, and the table of a fuzzy snapshot lacks those that were set meanwhile.
        return self.digest == tree.digest and not self.lacks_acls


def check_header(data: bytes, path: Path) -> None:
    """Raise SnapshotError unless the bytes begin as a snapshot does."""
    magic, version, _ = HEADER.unpack_from(data)
    if magic != MAGIC or version != VERSION:
        raise SnapshotError(f"no snapshot of version {VERSION}: it begins with {data[:8].hex()}", path, 0)


@dataclass(slots=True)
class SnapshotReader:
    """A parsed view of a snapshot's (uncompressed) bytes. Every damage raises SnapshotError naming file and offset."""

    data: bytes
    path: Path
    sessions: dict[int, int] = field(default_factory=dict)
    acls: dict[int, bytes] = field(default_factory=dict)
    trailer: Trailer = field(default_factory=Trailer)
    _nodes_start: int = 0
    _nodes_end: int = 0

    def __post_init__(self) -> None:
        data = self.data
        if len(data) < SMALLEST:
            raise SnapshotError(f"a snapshot is at least {SMALLEST} bytes long, this file has {len(data)}", self.path)
        check_header(data, self.path)
        reader = Reader(data, HEADER.size)
        try:
            for _ in range(reader.read_int()):
                session_id, timeout_ms = reader.read_struct(_SESSION)
                self.sessions[session_id] = timeout_ms
            for _ in range(reader.read_int()):
                acl_id = reader.read_long()
                self.acls[acl_id] = encode_acl(decode_acl(reader))
        except JuteError as error:
            raise SnapshotError(f"damaged before its znodes: {error}", self.path, reader.position) from None
        self._nodes_start = reader.position

    def nodes(self) -> Iterator[tuple[bytes, int, int]]:
        """For each znode its path, where its data field (length and bytes) begins, and where that ends.

        The ACL number (8 bytes) and the StatPersisted (60 bytes) follow the data. The root comes first, as ``b""``.
        """
        data = self.data
        at = self._nodes_start
        end = len(data)
        length_at = LENGTH.unpack_from
        try:
            while True:
                size: int = length_at(data, at)[0]
                start = at + 4
                data_at = start + size
                if size < 0 or data_at > end:
                    raise SnapshotError(f"a path of {size} bytes", self.path, at)
                path = data[start:data_at]
                if path == b"/":
                    self._nodes_end = data_at
                    return
                size = length_at(data, data_at)[0]
                data_end = data_at + 4 + (size if size > 0 else 0)
                if size < -1 or data_end + 68 > end:
                    raise SnapshotError(f"data of {size} bytes", self.path, data_at)
                yield path, data_at, data_end
                at = data_end + 68
        except struct.error:
            raise SnapshotError("it ends among its znodes", self.path, at) from None

    def check(self) -> None:
        """Verify the seals and read the sections; to be called when ``nodes`` has come to its end."""
        at = self._check_seal(self._nodes_end, 1)
        data = self.data
        left = len(data) - at
        if left >= _DIGEST.size + SEAL_SIZE:
            zxid, version, digest = _DIGEST.unpack_from(data, at)
            self.trailer.digest_zxid, self.trailer.digest_version = zxid, version
            self.trailer.digest = digest & DIGEST_MASK
            if version < DIGEST_VERSION:
                reader = Reader(data, at + 12)
                try:
                    reader.read_buffer()
                except JuteError:
                    raise SnapshotError("its digest section is cut short", self.path, at) from None
                self.trailer.digest = None
                at = self._check_seal(reader.position, 2)
            else:
                at = self._check_seal(at + _DIGEST.size, 2)
            left = len(data) - at
        if left >= 8 + SEAL_SIZE:
            self.trailer.last_zxid = _LONG.unpack_from(data, at)[0]
            at = self._check_seal(at + 8, self.trailer.seals + 1)
        if at != len(data):
            raise SnapshotError(f"{len(data) - at} bytes after its end", self.path, at)

    def _check_seal(self, at: int, number: int) -> int:
        data = self.data
        if len(data) < at + SEAL_SIZE or data[at + 8 : at + SEAL_SIZE] != ROOT_MARK:
            raise SnapshotError(f"seal {number} is missing", self.path, at)
        written: int = _LONG.unpack_from(data, at)[0]
        computed = adler32(memoryview(data)[:at])
        if written != computed:
            raise SnapshotError(
                f"checksum {written:#x} is wrong, the bytes before it give {computed:#x}", self.path, at
            )
        self.trailer.seals = number
        return at + SEAL_SIZE


def load_tree(reader: SnapshotReader, zxid: int, owner_rules: OwnerRules, *, digests: bool) -> DataTree:
    """The tree a snapshot holds, as of ``zxid`` (the one in the file's name). SnapshotError if it is damaged."""
    tree = DataTree(owner_rules)
    tree.clear()
    tree.keeps_digest = False
    tree.sessions.update(reader.sessions)
    acls = tree.acls
    for acl_id, encoded in reader.acls.items():
        acls.restore(acl_id, encoded)
    nodes = tree.nodes
    data = reader.data
    count_acl = acls.add_use
    knows_acl = acls.knows
    pack_counts = _COUNTS.pack
    read_tail = _NODE_TAIL.unpack_from
    read_kind = _CVERSION_AND_OWNER.unpack_from
    read_acl = _LONG.unpack_from
    data_size = 1
    digest = 0
    parent_path = b"\0"
    siblings: dict[bytes, None] = {}
    for path, data_at, data_end in reader.nodes():
        acl = read_acl(data, data_end)[0]
        if not knows_acl(acl):
            # The ACL was set while the snapshot was written. The log sets it again; the number may mean another ACL.
            acl, reader.trailer.lacks_acls = UNKNOWN_ACL_ID, True
        cversion, aversion, owner = read_kind(data, data_end + 44)
        length = data_end - data_at - 4
        tail_at = data_end + 8
        if cversion == 0 and owner == 0:
            node = Znode(
                data[data_at:data_end]
                + data[tail_at : tail_at + 52]
                + pack_counts(length, 0)
                + data[tail_at + 52 : tail_at + 60],
                acl,
            )
        else:
            _, czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, pzxid = read_tail(data, data_end)
            try:
                shown = tree.index_owner(path, owner)
            except ValueError as error:
                raise SnapshotError(f"{path.decode('utf-8', 'replace')}: {error}", reader.path, data_end) from None
            stat = STAT.pack(
                czxid, mzxid, ctime, mtime, version, 2 * cversion & 0x7FFFFFFF, aversion, shown, length, 0, pzxid
            )
            node = Znode(data[data_at:data_end] + stat, acl, Children(cversion, pzxid))
        if acl > 0:
            count_acl(acl)
        if digests and not path.startswith(b"/zookeeper/"):
            # The stored stat holds the digest's fields, with pzxid in another place.
            digest += crc32(
                data[tail_at : tail_at + 16] + data[tail_at + 52 : tail_at + 60] + data[tail_at + 16 : tail_at + 52],
                crc32(data[data_at + 4 : data_end], crc32(path)),
            )
        if path:
            slash = path.rfind(b"/")
            if slash < 0:
                raise SnapshotError(f"{path[:200]!r} is not a path", reader.path, data_at - len(path) - 4)
            above = path[:slash]
            if above != parent_path:
                parent = nodes.get(above)
                if parent is None:
                    raise SnapshotError(
                        f"{path.decode('utf-8', 'replace')} comes before its parent", reader.path, data_at
                    )
                if parent.children is None:
                    pzxid = _LONG.unpack_from(parent.body, len(parent.body) - 8)[0]
                    parent.children = Children(0, pzxid)
                siblings = parent.children.paths
                parent_path = above
            siblings[path] = None
            nodes[path] = node
        else:
            nodes[b""] = nodes[b"/"] = node
        data_size += path_units(path) + length
    if b"" not in nodes:
        raise SnapshotError("it has no root", reader.path)
    reader.check()
    acls.drop_unused()
    tree.data_size = data_size
    tree.last_zxid = zxid
    tree.keeps_digest = digests
    tree.digest = digest & DIGEST_MASK
    return tree
