"""Walks through a subtree in zkCli's order."""

from __future__ import annotations

import asyncio
from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.cli.shell.errors import about
from corral.client.errors import NoNodeError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from corral.client import Client, WatchEvent

_AHEAD: Final = 200
"""The number of siblings whose children are requested at once."""


async def walk(client: Client, path: str, watch: Callable[[WatchEvent], object] | None = None) -> AsyncIterator[str]:
    """The paths of a subtree: all children of a znode, sorted, then what is below the first child, the second, and so
    on.

    ``watch`` is set on the data of the top, and on the children of every znode. Znodes that are deleted meanwhile are
    left out. Raises NoNodeError if ``path`` does not exist, and CommandError for a znode that may not be read.
    """
    await client.get(path, watch=watch)
    yield path
    asked: dict[str, asyncio.Future[list[str]]] = {}
    levels = [deque([path])]
    try:
        while levels:
            level = levels[-1]
            if not level:
                levels.pop()
                continue
            if level[0] not in asked:
                for each in islice(level, _AHEAD):
                    asked[each] = asyncio.ensure_future(client.get_children(each, watch=watch))
            at = level.popleft()
            with about(at):
                try:
                    names = sorted(await asked.pop(at))
                except NoNodeError:
                    continue
            prefix = at if at == "/" else f"{at}/"
            below = deque(prefix + name for name in names)
            for each in below:
                yield each
            levels.append(below)
    finally:
        for future in asked.values():
            future.cancel()
