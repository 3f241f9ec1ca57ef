"""Compares the znodes and sessions of two snapshots."""

from __future__ import annotations

import base64
from typing import Any

from corral.jute.primitives import hex64
from corral.ops.datadir.log_text import acl_object
from corral.ops.datadir.snapshot_text import Node, Snapshot


def node_object(node: Node, with_data: bool) -> dict[str, Any]:
    """A znode as a JSON object."""
    stat: dict[str, Any] = {name: getattr(node.stat, name) for name in node.stat.__slots__}
    for name in ("czxid", "mzxid", "pzxid", "ephemeral_owner"):
        stat[name] = hex64(stat[name])
    found: dict[str, Any] = {"data_length": node.data_length, "acl": [acl_object(acl) for acl in node.acl], **stat}
    if with_data:
        found["data"] = None if node.data is None else base64.b64encode(node.data).decode("ascii")
    return found


def compare_nodes(left: Snapshot, right: Snapshot) -> list[dict[str, Any]]:
    """A JSON object for each znode that differs or is only in one snapshot."""
    differences: list[dict[str, Any]] = []
    for path in sorted(left.nodes.keys() | right.nodes.keys(), key=lambda name: name.split("/")):
        one, other = left.nodes.get(path), right.nodes.get(path)
        if one is None or other is None:
            differences.append({"path": path, "only_in": "right" if one is None else "left"})
            continue
        if one == other:
            continue
        left_fields, right_fields = node_object(one, True), node_object(other, True)
        changed = {
            name: [value, right_fields[name]] for name, value in left_fields.items() if value != right_fields[name]
        }
        differences.append({"path": path, "differs": changed})
    return differences


def compare_sessions(left: Snapshot, right: Snapshot) -> list[dict[str, Any]]:
    """A JSON object for each session that differs or is only in one snapshot."""
    differences: list[dict[str, Any]] = []
    for session_id in sorted(left.sessions.keys() | right.sessions.keys()):
        one, other = left.sessions.get(session_id), right.sessions.get(session_id)
        name = hex64(session_id)
        if one is None or other is None:
            differences.append({"session": name, "only_in": "right" if one is None else "left"})
        elif one != other:
            differences.append({"session": name, "differs": {"timeout_ms": [one, other]}})
    return differences
