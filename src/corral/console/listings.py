"""The sorted names of the children of znodes that are shown. A parent may have a million."""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.client import NoNodeError

if TYPE_CHECKING:
    from corral.client import Client

_KEPT: Final = 20
"""Lists that are kept, the latest ones."""
_SORTED_AT_ONCE: Final = 20_000
"""Longer lists are sorted in a thread."""
_REST: Final = 10
"""Such a long list is read again only after this many times the time that reading it took: a parent with a million
children changes all the time. Shorter ones are always current, because the page asks only once after a change."""


class _Kept(NamedTuple):
    names: list[str]
    pzxid: int
    good_until: float


class Listings:
    """The latest lists of one cluster."""

    def __init__(self) -> None:
        self._kept: OrderedDict[str, _Kept] = OrderedDict()
        self._reading: dict[str, asyncio.Lock] = {}

    async def names(self, client: Client, path: str) -> list[str]:
        """The names of the children, sorted. Raises NoNodeError."""
        async with self._reading.setdefault(path, asyncio.Lock()):
            try:
                return await self._names(client, path)
            finally:
                if path not in self._kept:
                    self._reading.pop(path, None)

    async def _names(self, client: Client, path: str) -> list[str]:
        stat = await client.exists(path)
        if stat is None:
            self._kept.pop(path, None)
            raise NoNodeError(f"{path}: no node")
        kept = self._kept.get(path)
        started = time.monotonic()
        if kept is not None and (kept.pzxid == stat.pzxid or started < kept.good_until):
            self._kept.move_to_end(path)
            return kept.names
        names, stat = await client.get_listing(path)
        if len(names) > _SORTED_AT_ONCE:
            await asyncio.to_thread(names.sort)
        else:
            names.sort()
        now = time.monotonic()
        rest_s = _REST * (now - started) if len(names) > _SORTED_AT_ONCE else 0
        self._kept[path] = _Kept(names, stat.pzxid, now + rest_s)
        self._kept.move_to_end(path)
        while len(self._kept) > _KEPT:
            oldest, _ = self._kept.popitem(last=False)
            self._reading.pop(oldest, None)
        return names
