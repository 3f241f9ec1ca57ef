"""Reads subtrees with many requests in flight, in bounded memory.

There are two pipelines. The first lists znodes, and so learns their sizes. The second reads the data and the ACLs of
listed znodes, as many as fit into :data:`HELD_BYTES_MAX`. Of all other znodes only the paths are kept.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from corral.client import KeeperError, SessionExpired
from corral.client.errors import NoNodeError
from corral.jute.owner import OwnerKind

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence

    from corral.client import AccessList, Acl, Client, Listing, Stat, Znode

_T = TypeVar("_T")

WINDOW: Final = 500
"""The number of requests of one kind that are in flight at once."""
HELD_BYTES_MAX: Final = 8 * 1024 * 1024
"""The largest total size of data that has been requested and not yet returned. A single znode may have more."""


class Node(NamedTuple):
    """A znode as it was read."""

    path: str
    stat: Stat
    data: bytes | None = None
    """None if it was not requested."""
    acl: Sequence[Acl] | None = None
    """None if it was not requested."""


class Entry(NamedTuple):
    """The contents of a znode without its place: what is copied, exported and compared."""

    path: str
    data: bytes
    acl: Sequence[Acl]
    kind: OwnerKind = OwnerKind.PERSISTENT
    """For a znode that was read: EPHEMERAL or PERSISTENT. Servers do not tell clients of other kinds."""
    ttl: float | None = None
    """The time to live in seconds, for the kind TTL."""


class _Listed(NamedTuple):
    path: str
    listing: Listing
    data: asyncio.Future[Znode] | None
    acl: asyncio.Future[AccessList] | None
    size: int


def reserved_below(client: Client, path: str) -> frozenset[str]:
    """Paths that are not user data: the service's own ``/zookeeper``, unless ``path`` is inside it."""
    return frozenset(["/zookeeper"]) if path == "/" and not client.settings.chroot else frozenset()


async def read_subtree(
    client: Client,
    path: str,
    *,
    data: bool = False,
    acl: bool = False,
    depth: int | None = None,
    without: frozenset[str] = frozenset(),
    until_zxid: int | None = None,
    on_unreadable: Callable[[str, KeeperError], None] | None = None,
) -> AsyncGenerator[Node, None]:
    """The znodes of a subtree, breadth first, children sorted.

    Znodes that are created or deleted meanwhile may be missing. If you do not read it to the end, close it
    (``aclosing``).

    Args:
        client: where the subtree is.
        path: the root of the subtree.
        data: also read the data.
        acl: also read the ACLs.
        depth: the number of levels below the root; None: all.
        without: paths to leave out, with everything below them.
        until_zxid: leave out znodes that a later transaction has created, with everything below them.
        on_unreadable: called for a znode below the root that may not be read. Without it, the error is raised.

    Raises:
        NoNodeError: ``path`` does not exist.
        NoAuthError: a znode may not be read.
        ConnectionLoss: the connection was lost for longer than the session timeout.
    """
    waiting: deque[str] = deque([path])
    listed: deque[tuple[str, asyncio.Future[Listing]]] = deque()
    reading: deque[_Listed] = deque()
    held = 0
    levels = path.rstrip("/").count("/")
    try:
        while True:
            while waiting and len(listed) < WINDOW:
                next_path = waiting.popleft()
                listed.append((next_path, asyncio.ensure_future(client.get_listing(next_path))))
            has_room = len(reading) < WINDOW and held < HELD_BYTES_MAX
            if listed and (not reading or (has_room and listed[0][1].done())):
                at, response = listed.popleft()
                try:
                    listing = await outliving(response, partial(client.get_listing, at))
                except KeeperError as error:
                    _leave_out(path, at, error, on_unreadable)
                    continue
                if until_zxid is not None and listing.stat.czxid > until_zxid:
                    continue
                if depth is None or at.rstrip("/").count("/") - levels < depth:
                    listing.names.sort()
                    prefix = at if at.endswith("/") else f"{at}/"
                    waiting.extend(child for name in listing.names if (child := prefix + name) not in without)
                size = listing.stat.data_length if data else 0
                held += size
                reading.append(
                    _Listed(
                        at,
                        listing,
                        asyncio.ensure_future(client.get(at)) if data else None,
                        asyncio.ensure_future(client.get_acl(at)) if acl else None,
                        size,
                    )
                )
            elif reading:
                found = reading[0]
                try:
                    node = await _complete(client, found)
                except KeeperError as error:
                    _leave_out(path, found.path, error, on_unreadable)
                    node = None
                reading.popleft()
                discard(future for future in (found.data, found.acl) if future is not None)
                held -= found.size
                if node is not None:
                    yield node
            else:
                return
    finally:
        discard(response for _, response in listed)
        discard(future for found in reading for future in (found.data, found.acl) if future is not None)


async def _complete(client: Client, found: _Listed) -> Node:
    path, data, stat, acl = found.path, None, found.listing.stat, None
    if found.data is not None:
        data, stat = await outliving(found.data, partial(client.get, path))
    if found.acl is not None:
        acl = (await outliving(found.acl, partial(client.get_acl, path))).acl
    return Node(path, stat, data, acl)


async def outliving(asked: Awaitable[_T], ask_again: Callable[[], Awaitable[_T]]) -> _T:
    """The result of a request, which is repeated if the session ends. The work on a subtree does not depend on the
    session."""
    try:
        return await asked
    except SessionExpired:
        return await ask_again()


async def stat_of(client: Client, path: str) -> Stat | None:
    """The stat of a znode; None if it does not exist."""
    return await outliving(client.exists(path), partial(client.exists, path))


def _leave_out(
    root: str, path: str, error: KeeperError, on_unreadable: Callable[[str, KeeperError], None] | None
) -> None:
    """Skip a znode, or raise ``error``."""
    if path == root:
        raise error
    if isinstance(error, NoNodeError):
        return
    if on_unreadable is None:
        raise error
    on_unreadable(path, error)


def discard(futures: Iterable[asyncio.Future[Any]]) -> None:
    """Drop requests whose results are not needed."""
    for future in futures:
        if not future.cancel() and not future.cancelled():
            # Marks the exception as seen. Otherwise asyncio would report it.
            future.exception()
