"""``corral snapshot``: print, verify, summarize and compare snapshots, as Apache's snapshot toolkits do."""

from __future__ import annotations

import base64
import sys
from collections import Counter
from typing import TYPE_CHECKING, Any

import click

from corral.cli.options import existing_file
from corral.cli.output import print_error, print_json, report_storage_errors, write_line
from corral.jute.primitives import hex64
from corral.ops.datadir.snapshot_diff import compare_nodes, compare_sessions, node_object
from corral.ops.datadir.snapshot_text import (
    Snapshot,
    Subtree,
    depth_of,
    last_zxid,
    ncdu_document,
    node_lines,
    padded_hex,
    read_snapshot,
    sum_subtrees,
    summarize,
)
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from pathlib import Path


@click.group()
def snapshot() -> None:
    """Print, verify, summarize and compare snapshots."""


@snapshot.command()
@click.argument("file", type=existing_file)
@click.option("-d", "--data", "with_data", is_flag=True, help="Print the data of each znode in base64.")
@click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON object on each line: znodes, sessions, then a summary."
)
@click.option(
    "--ncdu", is_flag=True, help="Print a JSON document for ncdu, which shows sizes (zkSnapShotToolkit -json)."
)
def dump(file: Path, with_data: bool, as_json: bool, ncdu: bool) -> None:
    """Print every znode and session of a snapshot."""
    if as_json and ncdu:
        raise click.UsageError("use either --json or --ncdu")
    with report_storage_errors():
        found = read_snapshot(file)
    if as_json:
        _dump_json(found, with_data)
    elif ncdu:
        sys.stdout.writelines(ncdu_document(found))
    else:
        _dump_text(found, with_data)


@snapshot.command()
@click.argument("files", nargs=-1, required=True, type=existing_file)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object on each line.")
def verify(files: tuple[Path, ...], as_json: bool) -> None:
    """Check that FILES are complete: all checksums, and that every znode has a parent. Exit status 1 if one is not."""
    sound = True
    for path in files:
        try:
            found = read_snapshot(path)
        except StorageError as error:
            sound = False
            if as_json:
                print_json({"file": str(path), "sound": False, "problem": str(error)})
            else:
                print_error(str(error))
            continue
        facts = summarize(found)
        if as_json:
            print_json({"file": str(path), "sound": True, **facts})
        else:
            write_line(
                f"{path}: {facts['znodes']} znodes, {facts['data_bytes']} bytes of data, {facts['sessions']} sessions,"
                f" last zxid {facts['last_zxid']}"
            )
    if not sound:
        raise SystemExit(1)


@snapshot.command()
@click.argument("file", type=existing_file)
@click.argument("path", default="/")
@click.argument("max_depth", default=0, type=click.IntRange(min=0))
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object on each line.")
def summary(file: Path, path: str, max_depth: int, as_json: bool) -> None:
    """Print the size of the subtree at PATH [/], and of those below it, down to MAX_DEPTH [0: all]."""
    with report_storage_errors():
        found = read_snapshot(file)
        if path not in found.nodes:
            raise StorageError(f"there is no znode {path} in this snapshot", file)
    sums = sum_subtrees(found.nodes)
    top = depth_of(path)
    below = "/" if path == "/" else f"{path}/"
    for name in found.nodes:
        if name != path and not name.startswith(below):
            continue
        level = depth_of(name) - top
        subtree = sums[name]
        if (max_depth and level > max_depth) or (subtree.nodes == 1 and name != path):
            continue
        if as_json:
            print_json({"path": name, "descendants": subtree.nodes - 1, "data_bytes": subtree.data_bytes})
        else:
            indent = "--" * level
            write_line(f"{indent} {name}")
            write_line(f"{indent}   children: {subtree.nodes - 1}")
            write_line(f"{indent}   data: {subtree.data_bytes}")


@snapshot.command()
@click.argument("left", type=existing_file)
@click.argument("right", type=existing_file)
@click.option(
    "-b",
    "--bytes",
    "byte_threshold",
    type=int,
    help="Print subtrees whose sizes differ by more than this number of bytes.",
)
@click.option(
    "-n",
    "--nodes",
    "node_threshold",
    type=int,
    help="Print subtrees whose sizes differ by more than this number of znodes.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object on each line.")
def compare(left: Path, right: Path, byte_threshold: int | None, node_threshold: int | None, as_json: bool) -> None:
    """Print how two snapshots differ. Exit status 1 if they do.

    Prints every znode and session that is only in one of them or differs. With -b or -n it prints subtrees whose sizes
    differ by more than that instead, sorted by depth, as zkSnapshotComparer does.
    """
    with report_storage_errors():
        first, second = read_snapshot(left), read_snapshot(right)
    if byte_threshold is None and node_threshold is None:
        differences = compare_nodes(first, second) + compare_sessions(first, second)
        for difference in differences:
            if as_json:
                print_json(difference)
            else:
                write_line(_difference_line(difference))
        if differences:
            raise SystemExit(1)
        return
    _compare_sizes(first, second, byte_threshold or 0, node_threshold or 0, as_json)


def _dump_text(found: Snapshot, with_data: bool) -> None:
    write_line(f"ZNode Details (count={len(found.nodes)}):")
    for path, node in found.nodes.items():
        data = base64.b64encode(node.data or b"") if with_data else None
        write_line("\n".join(node_lines(path, node, data)))
    write_line("----")
    write_line("Session Details (sid, timeout, ephemeralCount):")
    owned = Counter(node.stat.ephemeral_owner for node in found.nodes.values())
    for session_id, timeout_ms in sorted(found.sessions.items()):
        write_line(f"{padded_hex(session_id)}, {timeout_ms}, {owned[session_id]}")
    write_line("----")
    write_line(f"Last zxid: 0x{last_zxid(found):x}")


def _dump_json(found: Snapshot, with_data: bool) -> None:
    for path, node in found.nodes.items():
        print_json({"path": path, **node_object(node, with_data)})
    for session_id, timeout_ms in sorted(found.sessions.items()):
        print_json({"session": hex64(session_id), "timeout_ms": timeout_ms})
    print_json({"file": str(found.file.path), **summarize(found)})


def _difference_line(difference: dict[str, Any]) -> str:
    what = f"Node {difference['path']}" if "path" in difference else f"Session {difference['session']}"
    if "only_in" in difference:
        return f"{what} found only in {difference['only_in']} tree."
    changes = ", ".join(f"{name} {old} -> {new}" for name, (old, new) in difference["differs"].items())
    return f"{what} differs: {changes}"


def _compare_sizes(left: Snapshot, right: Snapshot, byte_threshold: int, node_threshold: int, as_json: bool) -> None:
    sums = sum_subtrees(left.nodes), sum_subtrees(right.nodes)
    by_depth: dict[int, list[str]] = {}
    for path in sorted(sums[0].keys() | sums[1].keys()):
        by_depth.setdefault(depth_of(path), []).append(path)
    if not as_json:
        for subtrees in sums:
            write_line(_tree_facts(subtrees))
        write_line(
            f"Printing analysis for nodes difference larger than {byte_threshold} bytes or node count difference larger"
            f" than {node_threshold}."
        )
    differs = False
    for depth, paths in sorted(by_depth.items()):
        if not as_json:
            write_line(f"Analysis for depth {depth}")
        for path in paths:
            one, other = sums[0].get(path), sums[1].get(path)
            delta_bytes = (other or Subtree()).data_bytes - (one or Subtree()).data_bytes
            delta_nodes = (other or Subtree(1)).nodes - (one or Subtree(1)).nodes
            if abs(delta_bytes) <= byte_threshold and abs(delta_nodes) <= node_threshold:
                continue
            differs = True
            if as_json:
                where = "both" if one and other else "left" if one else "right"
                print_json({"path": path, "in": where, "delta_bytes": delta_bytes, "delta_descendants": delta_nodes})
            else:
                write_line(_size_line(path, one, other))
    if not as_json:
        write_line("All layers compared.")
    if differs:
        raise SystemExit(1)


def _tree_facts(sums: dict[str, Subtree]) -> str:
    depths = Counter(depth_of(path) for path in sums)
    lines = [f"Node count: {len(sums)}", f"Total size: {sums['/'].data_bytes}", f"Max depth: {len(depths)}"]
    lines += [f"Count of nodes at depth {depth}: {count}" for depth, count in sorted(depths.items())]
    return "\n".join([*lines, ""])


def _size_line(path: str, left: Subtree | None, right: Subtree | None) -> str:
    label = "" if path == "/" else path
    if left is not None and right is not None:
        return (
            f"Node {label} found in both trees. Delta: {right.data_bytes - left.data_bytes} bytes,"
            f" {right.nodes - left.nodes} descendants"
        )
    only = left or right
    assert only is not None
    return (
        f"Node {label} found only in {'left' if left is not None else 'right'} tree."
        f" Descendant size: {only.data_bytes}. Descendant count: {only.nodes - 1}"
    )
