"""Search over the names and the data of a subtree. Results come as they are found."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import re2

from corral.client import KeeperError, NoAuthError, NoNodeError, UnimplementedError
from corral.console.api import Call, Events, api
from corral.console.errors import ConsoleError
from corral.console.messaging.filters import compile_pattern
from corral.subtrees.paths import join
from corral.subtrees.preview import preview
from corral.subtrees.reading import reserved_below

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from corral.client import Client

_FOUND_MAX: Final = 1000
_AT_ONCE: Final = 64
"""Requests in flight at once. More would be faster, but would slow down other clients."""
_NAMES_AT_ONCE: Final = 10_000
_BATCH_MIN: Final = 8
_BATCH_MAX: Final = 500
_BATCH_BYTES: Final = 250_000
_WIDE: Final = 200
"""With this many children, one request first finds out whether all are leaves. That saves a request for each child."""
_REPORT_S: Final = 0.3
_BEFORE: Final = 20


async def _search(call: Call) -> object:
    text = call.parameter("text")
    if not text:
        raise ConsoleError("what should be searched for?")
    pattern = _Pattern(text, is_regex=bool(call.parameter("regex", "")), same_case=bool(call.parameter("case", "")))
    in_data = bool(call.parameter("data", ""))
    if in_data and not call.may_see_contents:
        raise ConsoleError("viewers do not see data here, so they cannot search it")
    client = await call.cluster.coordination()
    path = call.parameter("path", "/")
    return Events(_Search(client, path, pattern, in_data=in_data).run())


class _Pattern:
    """What is searched for. Expressions are those of RE2, of which none takes exponential time."""

    def __init__(self, text: str, *, is_regex: bool, same_case: bool) -> None:
        """Raises ConsoleError."""
        self._ignores_case = not same_case
        self._text = text if same_case else text.lower()
        self._bytes = self._text.encode("utf-8", "replace")
        self._is_plain = not is_regex and (same_case or text.isascii())
        if self._is_plain:
            return
        expression = text if is_regex else re2.escape(text)
        self._names = compile_pattern(expression, same_case=same_case, dot_is_all=True)
        self._data = compile_pattern(expression.encode(), same_case=same_case, dot_is_all=True)

    def is_in_name(self, path: str) -> bool:
        """Whether it is in the last part of a path."""
        name = path[path.rindex("/") + 1 :]
        if self._is_plain:
            return self._text in (name.lower() if self._ignores_case else name)
        return self._names.search(name) is not None

    def place_in(self, data: bytes) -> int:
        """Where it begins in the data; -1 if it is not there."""
        if self._is_plain:
            return (data.lower() if self._ignores_case else data).find(self._bytes)
        found = self._data.search(data)
        return -1 if found is None else int(found.start())


class _Search:
    """One search."""

    def __init__(self, client: Client, root: str, pattern: _Pattern, *, in_data: bool) -> None:
        self._client = client
        self._root = root
        self._pattern = pattern
        self._in_data = in_data
        self._batch = _BATCH_MIN
        self._seen = 0
        self._unreadable = 0
        self._found: list[dict[str, Any]] = []
        self._count = 0

    async def run(self) -> AsyncIterator[object]:
        """What was found since the last time, and how many znodes were looked at."""
        due = time.monotonic() + _REPORT_S
        async for _ in self._steps():
            if self._count >= _FOUND_MAX:
                yield self._report() | {"limit": _FOUND_MAX}
                return
            if time.monotonic() > due:
                yield self._report()
                due = time.monotonic() + _REPORT_S
        yield self._report() | {"complete": True}

    def _report(self) -> dict[str, Any]:
        found, self._found = self._found, []
        return {"found": found, "seen": self._seen, "unreadable": self._unreadable}

    async def _steps(self) -> AsyncIterator[None]:
        without = reserved_below(self._client, self._root)
        waiting = deque([self._root])
        while waiting:
            parents = [waiting.popleft() for _ in range(min(_AT_ONCE, len(waiting)))]
            listings = await asyncio.gather(
                *[self._client.get_listing(each) for each in parents], return_exceptions=True
            )
            for parent, listing in zip(parents, listings, strict=True):
                if isinstance(listing, BaseException):
                    self._skip(parent, listing)
                    continue
                listing.names.sort()
                children = [path for name in listing.names if (path := join(parent, name)) not in without]
                if not await self._are_leaves(parent, len(children)):
                    waiting.extend(children)
                async for _ in self._look_at(children):
                    yield
            yield

    def _skip(self, path: str, error: BaseException) -> None:
        if isinstance(error, NoAuthError):
            self._unreadable += 1
        elif path == self._root or not isinstance(error, NoNodeError):
            raise error

    async def _are_leaves(self, parent: str, children: int) -> bool:
        if children < _WIDE:
            return False
        with suppress(UnimplementedError, NoNodeError):
            return await self._client.count_descendants(parent) == children
        return False

    async def _look_at(self, paths: list[str]) -> AsyncIterator[None]:
        matches = self._pattern.is_in_name
        at = 0
        while at < len(paths) and self._count < _FOUND_MAX:
            batch = paths[at : at + (self._batch if self._in_data else _NAMES_AT_ONCE)]
            at += len(batch)
            self._seen += len(batch)
            for path in batch:
                if matches(path):
                    self._add({"path": path, "in": "name"})
            if self._in_data:
                await self._look_into(batch)
            # Names are looked at without waiting for anything: let others have their turn.
            await asyncio.sleep(0)
            yield

    async def _look_into(self, paths: list[str]) -> None:
        size = 0
        for path, znode in zip(paths, await self._client.get_many(paths), strict=True):
            if isinstance(znode, KeeperError):
                self._skip(path, znode)
                continue
            size += len(znode.data)
            if (place := self._pattern.place_in(znode.data)) >= 0:
                self._add({"path": path, "in": "data", "shown": preview(znode.data, max(0, place - _BEFORE))})
        # The sizes of znodes are known only afterwards: small ones are read many at a time.
        self._batch = min(2 * self._batch, _BATCH_MAX) if size < _BATCH_BYTES else _BATCH_MIN

    def _add(self, found: dict[str, Any]) -> None:
        if self._count < _FOUND_MAX:
            self._found.append(found)
            self._count += 1


ROUTES: Final = [api("{cluster}/search", _search)]
