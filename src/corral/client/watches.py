"""The watches of a client: which callback gets which event, and which watches are set again after a reconnection.

A *key* is the full path on the server. Events have the paths that the program uses, below its chroot.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.client.kazoo_hints import with_kazoo_hints
from corral.jute.ops import OpCode, WatcherType
from corral.jute.records import SetWatches, SetWatches2

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

PIECE_BYTES: Final = 128 * 1024
"""The largest total size of the paths in one setWatches. Apache's client has the same limit; servers accept much more.
"""
_IN_KAZOO: Final = {"DATA_CHANGED": "CHANGED", "CHILDREN_CHANGED": "CHILD", "LOST": "NONE"}


class EventKind(IntEnum):
    """What happened."""

    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4
    MISSED = -1
    """The connection was lost and is back. Events in between are missing. Only for watches that stay set."""
    LOST = -2
    """The session has ended or the client was closed, and with it this watch. Only for one-shot watches."""
    DATA_WATCH_REMOVED = 5
    """This watch was removed with :meth:`Client.remove_watches`, like the next two kinds."""
    CHILD_WATCH_REMOVED = 6
    PERSISTENT_WATCH_REMOVED = 7

    def __eq__(self, other: object) -> bool:
        """A kind also equals the string that kazoo has for it, such as ``EventType.CHANGED``."""
        return other == _IN_KAZOO.get(self.name, self.name) if isinstance(other, str) else int.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = int.__hash__

    # An IntEnum would be printed as its number.

    def __str__(self) -> str:
        return f"EventKind.{self.name}"

    def __format__(self, specification: str) -> str:
        return int.__format__(self, specification) if specification else str(self)


@with_kazoo_hints
class WatchEvent(NamedTuple):
    """An event of a znode."""

    kind: EventKind
    path: str
    zxid: int = -1
    """The transaction; -1 if it is not known: from servers before 3.9, and for events during a lost connection."""


class OneShot(IntEnum):
    """The tables of one-shot watches."""

    DATA = 0
    EXISTS = 1
    CHILDREN = 2


class Lasting(IntEnum):
    """The tables of watches that stay set. The values are the modes of addWatch."""

    PERSISTENT = 0
    RECURSIVE = 1


_ONE_SHOT_FIRED: Final = {
    EventKind.CREATED: (OneShot.DATA, OneShot.EXISTS),
    EventKind.DATA_CHANGED: (OneShot.DATA, OneShot.EXISTS),
    EventKind.DELETED: (OneShot.DATA, OneShot.EXISTS, OneShot.CHILDREN),
    EventKind.CHILDREN_CHANGED: (OneShot.CHILDREN,),
}

_ONE_SHOT_REMOVED: Final = {
    OneShot.DATA: (WatcherType.DATA, EventKind.DATA_WATCH_REMOVED),
    OneShot.EXISTS: (WatcherType.DATA, EventKind.DATA_WATCH_REMOVED),
    OneShot.CHILDREN: (WatcherType.CHILDREN, EventKind.CHILD_WATCH_REMOVED),
}
_LASTING_REMOVED: Final = {
    Lasting.PERSISTENT: WatcherType.PERSISTENT,
    Lasting.RECURSIVE: WatcherType.PERSISTENT_RECURSIVE,
}
SENT_KINDS: Final = {int(kind): kind for kind in _ONE_SHOT_FIRED}
"""The kinds of events that servers send, by their codes. The others are made by the client."""


class WatchRegistry:
    """All watches of one client."""

    def __init__(self, chroot: str) -> None:
        self._chroot = chroot
        self._one_shot: dict[OneShot, dict[str, list[Callable[[WatchEvent], object]]]] = {each: {} for each in OneShot}
        self._lasting: dict[Lasting, dict[str, list[Callable[[WatchEvent], object]]]] = {each: {} for each in Lasting}

    def __repr__(self) -> str:
        counts = {
            each.name.lower(): len(table)
            for tables in (self._one_shot, self._lasting)
            for each, table in tables.items()
        }
        return f"<WatchRegistry {counts}>"

    def add_one_shot(self, table: OneShot, key: str, callback: Callable[[WatchEvent], object]) -> None:
        """Register ``callback`` for the next event."""
        callbacks = self._one_shot[table].setdefault(key, [])
        if callback not in callbacks:
            callbacks.append(callback)

    def add_lasting(self, table: Lasting, key: str, callback: Callable[[WatchEvent], object]) -> None:
        """Register ``callback`` for every event."""
        self._lasting[table].setdefault(key, []).append(callback)

    def has_lasting(self, table: Lasting, key: str, callback: Callable[[WatchEvent], object]) -> bool:
        """Whether ``callback`` is registered for every event."""
        return callback in self._lasting[table].get(key, ())

    def remove_lasting(self, table: Lasting, key: str, callback: Callable[[WatchEvent], object]) -> bool:
        """Remove ``callback``. Returns whether it was the last one, so that the server can remove its watch."""
        callbacks = self._lasting[table].get(key)
        if callbacks is None or callback not in callbacks:
            return False
        callbacks.remove(callback)
        if callbacks:
            return False
        del self._lasting[table][key]
        return True

    def lasting(self, kind: WatcherType, key: str) -> list[tuple[Lasting, Callable[[WatchEvent], object]]]:
        """The callbacks of watches that stay set and are of that kind."""
        return [
            (table, callback)
            for table, of in _LASTING_REMOVED.items()
            if kind in (of, WatcherType.ANY)
            for callback in self._lasting[table].get(key, ())
        ]

    def forget(
        self, kind: WatcherType, key: str, lasting: Iterable[tuple[Lasting, Callable[[WatchEvent], object]]]
    ) -> Iterator[tuple[Callable[[WatchEvent], object], WatchEvent]]:
        """Remove the watches of a kind, after the server has done so. Yields the callbacks and their last events.

        ``lasting`` are the callbacks that were registered when the server was asked. Later ones have a new watch there.
        """
        path = self._shown(key)
        for table, (of, removed) in _ONE_SHOT_REMOVED.items():
            if kind in (of, WatcherType.ANY):
                for callback in self._one_shot[table].pop(key, ()):
                    yield callback, WatchEvent(removed, path)
        for table_of_it, callback in lasting:
            if self.has_lasting(table_of_it, key, callback):
                self.remove_lasting(table_of_it, key, callback)
                yield callback, WatchEvent(EventKind.PERSISTENT_WATCH_REMOVED, path)

    # Events

    def fire(self, kind: EventKind, key: str, zxid: int) -> Iterator[tuple[Callable[[WatchEvent], object], WatchEvent]]:
        """The callbacks for an event from the server, and what they get."""
        event = WatchEvent(kind, self._shown(key), zxid)
        callbacks: list[Callable[[WatchEvent], object]] = []
        for table in _ONE_SHOT_FIRED[kind]:
            callbacks += [each for each in self._one_shot[table].pop(key, ()) if each not in callbacks]
        for callback in callbacks:
            yield callback, event
        for callback in tuple(self._lasting[Lasting.PERSISTENT].get(key, ())):
            yield callback, event
        recursive = self._lasting[Lasting.RECURSIVE]
        if recursive and kind is not EventKind.CHILDREN_CHANGED:
            for ancestor in _self_and_ancestors(key):
                for callback in tuple(recursive.get(ancestor, ())):
                    yield callback, event

    def resumed(self) -> Iterator[tuple[Callable[[WatchEvent], object], WatchEvent]]:
        """The callbacks that get a MISSED after a reconnection."""
        for table in self._lasting.values():
            for key, callbacks in tuple(table.items()):
                for callback in tuple(callbacks):
                    yield callback, WatchEvent(EventKind.MISSED, self._shown(key))

    def session_lost(self) -> Iterator[tuple[Callable[[WatchEvent], object], WatchEvent]]:
        """Remove the one-shot watches after the end of a session. Yields the callbacks and their last events."""
        lost = [item for table in self._one_shot.values() for item in table.items()]
        for table in self._one_shot.values():
            table.clear()
        for key, callbacks in lost:
            for callback in callbacks:
                yield callback, WatchEvent(EventKind.LOST, self._shown(key))

    # Reconnection

    def restore(self, zxid: int) -> Iterator[tuple[int, bytes]]:
        """The setWatches requests that restore all watches on the server, as operation code and body.

        ``zxid`` is the newest transaction that the client has seen. The server at once sends events for later changes.
        """
        tables = [
            self._one_shot[OneShot.DATA],
            self._one_shot[OneShot.EXISTS],
            self._one_shot[OneShot.CHILDREN],
            self._lasting[Lasting.PERSISTENT],
            self._lasting[Lasting.RECURSIVE],
        ]
        piece: list[list[bytes | None]] = [[] for _ in tables]
        piece_bytes = 0
        for index, table in enumerate(tables):
            for key in table:
                path = key.encode()
                if piece_bytes and piece_bytes + len(path) > PIECE_BYTES:
                    yield _set_watches(zxid, piece)
                    piece = [[] for _ in tables]
                    piece_bytes = 0
                piece[index].append(path)
                piece_bytes += len(path) + 4
        if piece_bytes:
            yield _set_watches(zxid, piece)

    def _shown(self, key: str) -> str:
        # The path of the ensemble's configuration is the same with every chroot.
        if not self._chroot or not (key + "/").startswith(self._chroot + "/"):
            return key
        return key[len(self._chroot) :] or "/"


def _set_watches(zxid: int, lists: list[list[bytes | None]]) -> tuple[int, bytes]:
    data, exists, children, persistent, recursive = lists
    if persistent or recursive:
        request = SetWatches2(zxid, data, exists, children, persistent, recursive)
        return OpCode.SET_WATCHES2, request.to_bytes()
    # Servers before 3.6 know only this request.
    return OpCode.SET_WATCHES, SetWatches(zxid, data, exists, children).to_bytes()


def _self_and_ancestors(key: str) -> Iterator[str]:
    yield key
    while key != "/":
        key = key[: key.rindex("/")] or "/"
        yield key
