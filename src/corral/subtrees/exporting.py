"""Writes a subtree into a file."""

from __future__ import annotations

from contextlib import aclosing
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from corral.client.errors import NoNodeError
from corral.subtrees.copying import hides_passwords
from corral.subtrees.files import replacing
from corral.subtrees.lines import encode, ended_line, header_line, node_line
from corral.subtrees.reading import read_subtree, reserved_below, stat_of

if TYPE_CHECKING:
    import os
    from collections.abc import AsyncGenerator, Callable

    from corral.client import Client


async def export_file(
    client: Client,
    path: str,
    file: str | os.PathLike[str],
    *,
    overwrite: bool = False,
    on_hidden: Callable[[str], None] | None = None,
    on_znode: Callable[[int], None] | None = None,
) -> int:
    """Write a subtree as JSON lines into a file. Returns the number of znodes.

    The file gets its name when it is complete and on the disk.

    Args:
        client: where the subtree is.
        path: the root of the subtree.
        file: the name of the new file.
        overwrite: replace an existing file.
        on_hidden: called with the path of each znode whose ACL the service does not show in full. Such an ACL cannot be
            imported again.
        on_znode: called with 1 for each written znode.

    Raises:
        SubtreeError: the file exists.
        NoNodeError, NoAuthError: a znode cannot be read; no file has been written.
    """
    count = 0
    with replacing(Path(file), overwrite=overwrite) as written:
        async with aclosing(export_subtree(client, path, on_hidden)) as lines:
            async for line in lines:
                written.write(f"{encode(line)}\n")
                if "path" in line:
                    count += 1
                    if on_znode is not None:
                        on_znode(1)
    return count


async def export_subtree(
    client: Client, path: str, on_hidden: Callable[[str], None] | None = None
) -> AsyncGenerator[dict[str, Any], None]:
    """The lines of an exported subtree, as :mod:`corral.subtrees.lines` describes them. Ephemeral znodes are included.

    Znodes that change during the export may or may not be in it. ``on_hidden`` is called with each path whose ACL the
    service does not show in full.

    Raises NoNodeError, NoAuthError: an export is complete or fails.
    """
    if await stat_of(client, path) is None:
        raise NoNodeError(f"{path}: no node")
    yield header_line(path, client.last_zxid, datetime.now(UTC))
    count = 0
    nodes = read_subtree(client, path, data=True, acl=True, without=reserved_below(client, path))
    async with aclosing(nodes):
        async for node in nodes:
            if on_hidden is not None and node.acl is not None and hides_passwords(node.acl):
                on_hidden(node.path)
            yield node_line(node)
            count += 1
    yield ended_line(count)
