"""Compares two subtrees by reading them side by side."""

from __future__ import annotations

import asyncio
import difflib
import os
from contextlib import aclosing
from dataclasses import dataclass
from enum import Enum
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.jute.owner import OwnerKind
from corral.subtrees.files import opened
from corral.subtrees.lines import TURN, read_entries, read_header
from corral.subtrees.paths import order, relative_to
from corral.subtrees.preview import preview
from corral.subtrees.reading import Entry, read_subtree, reserved_below
from corral.subtrees.writing import is_same_acl, is_same_data

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterator

    from corral.client import Client

_LINES_MAX: Final = 12
"""The number of lines that are shown of a difference between texts."""


class Change(Enum):
    """The kind of a difference."""

    REMOVED = "removed"
    """Only the left one has it."""
    ADDED = "added"
    """Only the right one has it."""
    CHANGED = "changed"


@dataclass(frozen=True, slots=True)
class Difference:
    """A znode that differs. The paths in it are relative to the roots."""

    change: Change
    path: str
    """The path, relative to the roots."""
    left: Entry | None
    right: Entry | None
    what: tuple[str, ...] = ()
    """What has changed: ``data``, ``kind``, ``acl``."""


async def compare(
    left: AsyncIterator[Entry], right: AsyncIterator[Entry], *, acl: bool = False
) -> AsyncIterator[Difference]:
    """The differences between two walks, in their order. Both must be sorted by :func:`~corral.subtrees.paths.order`,
    as those of :func:`entries_of_subtree` and :func:`entries_of_file` are.

    The walks are read side by side, so neither is kept in memory. ACLs are compared only with ``acl``.
    """
    one, other = await anext(left, None), await anext(right, None)
    while one is not None or other is not None:
        if other is None or (one is not None and order(one.path) < order(other.path)):
            assert one is not None
            yield Difference(Change.REMOVED, one.path, one, None)
            one = await anext(left, None)
        elif one is None or order(other.path) < order(one.path):
            yield Difference(Change.ADDED, other.path, None, other)
            other = await anext(right, None)
        else:
            what = tuple(_what_differs(one, other, acl=acl))
            if what:
                yield Difference(Change.CHANGED, one.path, one, other, what)
            one, other = await anext(left, None), await anext(right, None)


def _what_differs(one: Entry, other: Entry, *, acl: bool) -> Iterator[str]:
    if not is_same_data(one.data, other.data):
        yield "data"
    if (one.kind is OwnerKind.EPHEMERAL) is not (other.kind is OwnerKind.EPHEMERAL):
        # Servers do not tell clients of other kinds.
        yield "kind"
    if acl and not is_same_acl(one.acl, other.acl):
        yield "acl"


async def entries_of_subtree(
    client: Client, path: str, *, acl: bool = False, ephemerals: bool = True
) -> AsyncGenerator[Entry, None]:
    """The znodes of a subtree, for :func:`compare`. Raises NoNodeError, NoAuthError.

    Args:
        client: where the subtree is.
        path: the root of the subtree.
        acl: also read the ACLs.
        ephemerals: include ephemeral znodes.
    """
    nodes = read_subtree(client, path, data=True, acl=acl, without=reserved_below(client, path))
    async with aclosing(nodes):
        async for node in nodes:
            assert node.data is not None
            if ephemerals or node.stat.kind is not OwnerKind.EPHEMERAL:
                yield Entry(relative_to(path, node.path), node.data, node.acl or (), node.stat.kind)


async def entries_of_file(file: str | os.PathLike[str], *, ephemerals: bool = True) -> AsyncGenerator[Entry, None]:
    """The znodes of an exported file, for :func:`compare`. ``-`` is standard input.

    Every line is checked before the first znode is returned. A file whose lines are not in the order of an export is
    read into memory. Raises SubtreeError.
    """
    name = str(file)
    with opened(file) as lines:
        root = read_header(lines, name).root
        start = lines.tell()
        last = order("")
        is_sorted = True
        for number, entry in read_entries(lines, name, root):
            key = order(relative_to(root, entry.path))
            is_sorted = is_sorted and last <= key
            last = key
            if number % TURN == 0:
                await asyncio.sleep(0)
        lines.seek(start)
        relative = (
            entry._replace(path=relative_to(root, entry.path))
            for _, entry in read_entries(lines, name, root)
            if ephemerals or entry.kind is not OwnerKind.EPHEMERAL
        )
        for entry in relative if is_sorted else sorted(relative, key=lambda entry: order(entry.path)):
            yield entry


def data_difference(left: bytes, right: bytes) -> list[str]:
    """A few lines that show how two values differ."""
    texts = [_text_lines(data) for data in (left, right)]
    old, new = texts
    if old is None or new is None or (len(old) < 2 and len(new) < 2):
        at = len(os.path.commonprefix([left, right]))  # noqa: RUF071 - bytes are compared, not paths
        # Show only the part around the first difference.
        start = max(0, at - 16)
        mark = "..." if start else ""
        return [f"- {mark}{preview(left, start)}", f"+ {mark}{preview(right, start)}"]
    lines = difflib.unified_diff(old, new, lineterm="", n=1)
    shown = list(islice(lines, 2, 2 + _LINES_MAX + 1))
    return shown if len(shown) <= _LINES_MAX else [*shown[:_LINES_MAX], "..."]


def _text_lines(data: bytes) -> list[str] | None:
    """The lines of a printable text; None for other data."""
    try:
        lines = data.decode().split("\n")
    except UnicodeDecodeError:
        return None
    return lines if all(line.expandtabs().isprintable() for line in lines) else None
