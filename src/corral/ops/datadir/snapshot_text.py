"""Read snapshots for the tools that print and compare them."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from corral.jute.primitives import Reader, decode_text
from corral.jute.records import Acl, StatPersisted
from corral.subtrees.paths import parent_of
from corral.subtrees.preview import java_time
from corral.system.errors import StorageError
from corral.zookeeper.storage.files import SnapshotFile, parse_snapshot
from corral.zookeeper.storage.snapshot import SnapshotReader, Trailer
from corral.zookeeper.storage.snapshot_file import read_snapshot_bytes
from corral.zookeeper.tree.acl import OPEN_ACL, OPEN_ACL_ID, decode_acl

MASK_64: Final = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class Node:
    """A znode in a snapshot; ``data`` is None for null."""

    data: bytes | None
    acl: tuple[Acl, ...]
    stat: StatPersisted

    @property
    def data_length(self) -> int:
        return len(self.data or b"")


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A complete snapshot. ``nodes`` has each znode by path, before its children; the root is ``/``."""

    file: SnapshotFile
    nodes: dict[str, Node]
    sessions: dict[int, int]
    trailer: Trailer


@dataclass(slots=True)
class Subtree:
    """The size of a subtree: a znode and all its descendants."""

    nodes: int = 0
    data_bytes: int = 0


def read_snapshot(path: Path) -> Snapshot:
    """Read a snapshot. Raises :class:`~corral.system.errors.StorageError` if it is damaged."""
    file = snapshot_file(path)
    reader = SnapshotReader(read_snapshot_bytes(file), path)
    acls = {acl_id: tuple(decode_acl(Reader(encoded))) for acl_id, encoded in reader.acls.items()}
    acls[OPEN_ACL_ID] = OPEN_ACL
    found: list[tuple[list[bytes], Node]] = []
    data = reader.data
    for name, data_at, data_end in reader.nodes():
        tail = Reader(data, data_end)
        acl_id = tail.read_long()
        if acl_id not in acls:
            raise StorageError(f"{decode_text(name)} has ACL {acl_id}, which is not in the table", path, data_end)
        node = Node(Reader(data, data_at).read_buffer(), acls[acl_id], StatPersisted.decode(tail))
        found.append((name.split(b"/"), node))
    reader.check()
    found.sort(key=lambda item: item[0])
    nodes = {decode_text(b"/".join(parts)) or "/": node for parts, node in found}
    for node_path in nodes:
        if node_path != "/" and parent_of(node_path) not in nodes:
            raise StorageError(f"znode {node_path} has no parent", path)
    return Snapshot(file, nodes, reader.sessions, reader.trailer)


def snapshot_file(path: Path) -> SnapshotFile:
    """A snapshot file with the zxid in its name. Raises StorageError if the name is not that of a snapshot."""
    file = parse_snapshot(path)
    if file is None:
        raise StorageError(
            "not the name of a snapshot: it must be snapshot.<zxid>, followed by .gz or .snappy if compressed", path
        )
    return file


def depth_of(path: str) -> int:
    """0 for the root, 1 for its children, and so on."""
    return 0 if path == "/" else path.count("/")


def sum_subtrees(nodes: dict[str, Node]) -> dict[str, Subtree]:
    """The size of the subtree below each znode, which counts itself."""
    sums = {path: Subtree(1, node.data_length) for path, node in nodes.items()}
    for path in reversed(nodes):
        if path != "/":
            above = sums[parent_of(path)]
            above.nodes += sums[path].nodes
            above.data_bytes += sums[path].data_bytes
    return sums


def node_lines(path: str, node: Node, with_data: bytes | None) -> list[str]:
    """A znode as zkSnapShotToolkit prints it. ``with_data`` is the data in base64; None prints its length."""
    stat = node.stat
    last = f"  dataLength = {node.data_length}" if with_data is None else f"  data = {with_data.decode('ascii')}"
    return [
        "----",
        path,
        f"  cZxid = {padded_hex(stat.czxid)}",
        f"  ctime = {java_time(stat.ctime)}",
        f"  mZxid = {padded_hex(stat.mzxid)}",
        f"  mtime = {java_time(stat.mtime)}",
        f"  pZxid = {padded_hex(stat.pzxid)}",
        f"  cversion = {stat.cversion}",
        f"  dataVersion = {stat.version}",
        f"  aclVersion = {stat.aversion}",
        f"  ephemeralOwner = {padded_hex(stat.ephemeral_owner)}",
        last,
    ]


def padded_hex(value: int) -> str:
    """A hexadecimal number with at least 16 characters, which include ``0x``."""
    return f"0x{value & MASK_64:014x}"


def summarize(snapshot: Snapshot) -> dict[str, Any]:
    """Sizes, digest and zxids, as a JSON object."""
    trailer = snapshot.trailer
    return {
        "zxid": f"0x{snapshot.file.zxid:x}",
        "znodes": len(snapshot.nodes),
        "data_bytes": sum(node.data_length for node in snapshot.nodes.values()),
        "sessions": len(snapshot.sessions),
        "digest": None if trailer.digest is None else f"0x{trailer.digest:x}",
        "digest_zxid": None if trailer.digest_zxid is None else f"0x{trailer.digest_zxid:x}",
        "last_zxid": f"0x{last_zxid(snapshot):x}",
    }


def last_zxid(snapshot: Snapshot) -> int:
    """The last change in a snapshot, which can be later than the zxid in its name."""
    changes = (max(node.stat.mzxid, node.stat.pzxid) for node in snapshot.nodes.values())
    return max(snapshot.file.zxid, max(changes, default=0))


def ncdu_document(snapshot: Snapshot) -> Iterator[str]:
    """The sizes of all znodes in ncdu's export format, in pieces."""
    children: dict[str, list[str]] = {}
    for name in snapshot.nodes:
        if name != "/":
            children.setdefault(parent_of(name), []).append(name)
    head = {"progname": "corral", "progver": "1", "timestamp": int(time.time() * 1000)}
    yield f"[1,0,{json.dumps(head, separators=(',', ':'))}"
    number = 1000
    # A stack instead of recursion, because trees can be deep. None is the end of a list.
    pending: list[str | None] = ["/"]
    while pending:
        path = pending.pop()
        if path is None:
            yield "]"
            continue
        number += 1
        size = snapshot.nodes[path].data_length
        label = path[path.rindex("/") + 1 :] or "/"
        entry = {"name": label, "asize": size, "dsize": size, "dev": 0, "ino": number}
        below = children.get(path)
        yield f",{'[' if below else ''}{json.dumps(entry, separators=(',', ':'))}"
        if below:
            pending.append(None)
            pending.extend(reversed(below))
    yield "]\n"
