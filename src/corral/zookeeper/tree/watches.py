"""Which clients are notified when a znode changes (sources: WatchManager, WatcherMode, PathParentIterator).

A watcher is a connection. There are two tables from path to watchers: *data* watches (set by exists and getData) and
*child* watches (set by getChildren). Persistent watches stand in both; persistent recursive ones in the data table
only, so they never cause NodeChildrenChanged.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from corral.jute.ops import EventType, WatcherType
from corral.system.native import Shared, shared_with_c

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.jute.records import Acl
    from corral.zookeeper.tree.datatree import Change


class Watcher(Protocol):
    """What receives events: a connection."""

    def deliver(self, event: EventType, path: bytes, zxid: int, acl: tuple[Acl, ...] | None) -> None:
        """Send an event if ``acl`` grants READ to the client; None stands for every client."""


class WatchMode:
    """How one watcher watches one path in one table; independent bits. Those of an IntFlag are ten times slower."""

    STANDARD: Final = 1
    PERSISTENT: Final = 2
    PERSISTENT_RECURSIVE: Final = 4


@shared_with_c("in_watched")
class Watched:
    """Path to watchers with their modes."""

    __slots__ = ("paths", "recursive")

    def __init__(self) -> None:
        self.paths: Shared[dict[bytes, dict[Watcher, int]]] = {}
        self.recursive: Shared[int] = 0

    def add(self, path: bytes, watcher: Watcher, mode: int) -> None:
        watchers = self.paths.get(path)
        if watchers is None:
            watchers = self.paths[path] = {}
        before = watchers.get(watcher, 0)
        if mode & WatchMode.PERSISTENT_RECURSIVE and not before & WatchMode.PERSISTENT_RECURSIVE:
            self.recursive += 1
        watchers[watcher] = before | mode

    def remove(self, path: bytes, watcher: Watcher, mode: int) -> bool:
        watchers = self.paths.get(path)
        before = 0 if watchers is None else watchers.get(watcher, 0)
        if watchers is None or not before & mode:
            return False
        if before & mode & WatchMode.PERSISTENT_RECURSIVE:
            self.recursive -= 1
        after = before & ~mode
        if after:
            watchers[watcher] = after
        else:
            del watchers[watcher]
            if not watchers:
                del self.paths[path]
        return True

    def has(self, path: bytes, watcher: Watcher, mode: int) -> bool:
        watchers = self.paths.get(path)
        return watchers is not None and bool(watchers.get(watcher, 0) & mode)

    # Twin in C: take in native/zookeeper/watches.c
    def take(self, path: bytes) -> dict[Watcher, None]:
        """The watchers to notify of a change at ``path``; one-shot watches are removed."""
        notified: dict[Watcher, None] = {}
        watchers = self.paths.get(path)
        if watchers is not None:
            for watcher in list(watchers):
                notified[watcher] = None
                if watchers[watcher] == WatchMode.STANDARD:
                    del watchers[watcher]
                else:
                    watchers[watcher] &= ~WatchMode.STANDARD
            if not watchers:
                del self.paths[path]
        if self.recursive:
            for ancestor in _ancestors(path):
                for watcher, mode in self.paths.get(ancestor, {}).items():
                    if mode & WatchMode.PERSISTENT_RECURSIVE:
                        notified[watcher] = None
        return notified


def _ancestors(path: bytes) -> Iterator[bytes]:
    while path and path != b"/":
        path = path[: path.rfind(b"/")] or b"/"
        yield path


_DATA_MODES = {
    WatcherType.CHILDREN: 0,
    WatcherType.DATA: WatchMode.STANDARD,
    WatcherType.ANY: WatchMode.STANDARD | WatchMode.PERSISTENT | WatchMode.PERSISTENT_RECURSIVE,
    WatcherType.PERSISTENT: WatchMode.PERSISTENT,
    WatcherType.PERSISTENT_RECURSIVE: WatchMode.PERSISTENT_RECURSIVE,
}
_CHILD_MODES = {
    WatcherType.CHILDREN: WatchMode.STANDARD,
    WatcherType.DATA: 0,
    WatcherType.ANY: WatchMode.STANDARD | WatchMode.PERSISTENT,
    WatcherType.PERSISTENT: WatchMode.PERSISTENT,
    WatcherType.PERSISTENT_RECURSIVE: 0,
}


@shared_with_c("in_watches")
class WatchTables:
    """Both tables, and which paths each watcher is in, so that a closed connection is forgotten quickly."""

    __slots__ = ("_child", "_data", "_on_notified", "watchers")

    def __init__(self, notified: Callable[[EventType, int], None] | None = None) -> None:
        """``notified`` is called with each event that had watchers, and their number."""
        self._on_notified: Shared[Callable[[EventType, int], None] | None] = notified
        self._data: Shared[Watched] = Watched()
        self._child: Shared[Watched] = Watched()
        self.watchers: Shared[dict[Watcher, set[bytes]]] = {}
        """The paths that each watcher watches."""

    def _remember(self, watcher: Watcher, path: bytes) -> None:
        paths = self.watchers.get(watcher)
        if paths is None:
            paths = self.watchers[watcher] = set()
        paths.add(path)

    # Twin in C: add_watch in native/zookeeper/watches.c
    def watch_data(self, path: bytes, watcher: Watcher) -> None:
        """Notify once, of creation, deletion or a change of the data."""
        self._data.add(path, watcher, WatchMode.STANDARD)
        self._remember(watcher, path)

    # Twin in C: add_watch in native/zookeeper/watches.c
    def watch_children(self, path: bytes, watcher: Watcher) -> None:
        """Notify once, of deletion or a change among the children."""
        self._child.add(path, watcher, WatchMode.STANDARD)
        self._remember(watcher, path)

    def watch_persistently(self, path: bytes, watcher: Watcher, *, recursive: bool) -> None:
        """Notify of every change until the watch is removed; if ``recursive``, of changes of descendants too."""
        if recursive:
            self._data.add(path, watcher, WatchMode.PERSISTENT_RECURSIVE)
        else:
            self._data.add(path, watcher, WatchMode.PERSISTENT)
            self._child.add(path, watcher, WatchMode.PERSISTENT)
        self._remember(watcher, path)

    def has(self, path: bytes, watcher: Watcher, kind: WatcherType) -> bool:
        return self._data.has(path, watcher, _DATA_MODES[kind]) or self._child.has(path, watcher, _CHILD_MODES[kind])

    def remove(self, path: bytes, watcher: Watcher, kind: WatcherType) -> bool:
        """Remove a watch; False if there was none."""
        from_data = self._data.remove(path, watcher, _DATA_MODES[kind])
        from_child = self._child.remove(path, watcher, _CHILD_MODES[kind])
        self._forget_if_gone(watcher, path)
        return from_data or from_child

    def forget(self, watcher: Watcher) -> None:
        """Remove all watches of a closed connection."""
        everything = WatchMode.STANDARD | WatchMode.PERSISTENT | WatchMode.PERSISTENT_RECURSIVE
        for path in self.watchers.pop(watcher, ()):
            self._data.remove(path, watcher, everything)
            self._child.remove(path, watcher, everything)

    def _forget_if_gone(self, watcher: Watcher, path: bytes) -> None:
        if watcher in self._data.paths.get(path, ()) or watcher in self._child.paths.get(path, ()):
            return
        paths = self.watchers.get(watcher)
        if paths is not None:
            paths.discard(path)
            if not paths:
                del self.watchers[watcher]

    # Twin in C: trigger in native/zookeeper/watches.c
    def trigger(self, changes: list[Change], zxid: int) -> None:
        """Notify the watchers of the changes of one transaction, in their order."""
        for event, path, acl, parent, parent_acl in changes:
            notified = self._data.take(path)
            for watcher in notified:
                watcher.deliver(event, path, zxid, acl)
            self._finish(notified, path, event)
            if event == EventType.NODE_DATA_CHANGED:
                continue
            if event == EventType.NODE_DELETED:
                also = self._child.take(path)
                for watcher in also:
                    if watcher not in notified:
                        watcher.deliver(event, path, zxid, acl)
                self._finish(also, path, event)
            notified = self._child.take(parent)
            for watcher in notified:
                watcher.deliver(EventType.NODE_CHILDREN_CHANGED, parent, zxid, parent_acl)
            self._finish(notified, parent, EventType.NODE_CHILDREN_CHANGED)

    def _finish(self, notified: dict[Watcher, None], path: bytes, event: EventType) -> None:
        if notified and self._on_notified is not None:
            self._on_notified(event, len(notified))
        for watcher in notified:
            self._forget_if_gone(watcher, path)

    @property
    def count(self) -> int:
        """Watches in both tables (a persistent one counts in each)."""
        return sum(len(watchers) for table in (self._data, self._child) for watchers in table.paths.values())

    def data_watches(self) -> Iterator[tuple[bytes, list[Watcher]]]:
        """Path and watchers of the data table, for the admin commands."""
        for path, watchers in self._data.paths.items():
            yield path, list(watchers)
