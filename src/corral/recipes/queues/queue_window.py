"""The next items of a queue: a sorted window, kept in memory, on what may be 100,000 znodes.

To list that many takes tens of milliseconds. So they are listed once. After that, a recursive watch reports each item
that is added or removed, without further requests. After a lost connection they are listed again.
"""

from __future__ import annotations

import asyncio
import bisect
from collections import deque
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Final

from corral.client import EventKind, KeeperError, State
from corral.client.errors import NoNodeError
from corral.client.wakeup import Wakeup
from corral.recipes.retry import retry

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from random import Random

    from corral.client import Client, WatchEvent

PREFIX: Final = "entry-"
NUMBER_DIGITS: Final = 10
WINDOW_MIN: Final = 10_000
WINDOW_SHARE: Final = 10
"""The window has the first WINDOW_MIN items, or this part of all if that is more. So memory is limited, and a long
queue is listed only some ten times until it is empty."""
_SPREAD_MAX: Final = 1024
_WORN_FROM: Final = 2**30
"""Half of the numbers that the service has for sequential children. At the end it would repeat the last one."""


class Entries:
    """The names of the items that can be taken: those below ``path`` without a claim of the same name below ``claims``.

    The names of one queue sort as text.
    """

    def __init__(self, zk: Client, path: str, random: Random, *, claims: str | None) -> None:
        self._zk = zk
        self.path = path
        self._claims = claims
        self._random = random
        self._names: deque[str] = deque()
        self._end: str | None = None
        """The window ends before this name; None if it has all names."""
        self._is_current = False
        """Whether no event has been missed since the items were listed."""
        self._missed_by_list: list[Callable[[], None]] | None = None
        """Changes that are reported while the items are listed. They are applied again to the result."""
        self._refreshing = asyncio.Lock()
        self._watches: AsyncExitStack | None = None
        self._is_worn = False
        """Whether a number has reached _WORN_FROM."""
        self._spread = 1.0
        """A taker chooses among this many of the first names. It grows when takers collide."""
        self.changed = Wakeup()

    def __repr__(self) -> str:
        return f"<Entries {self.path}, {len(self._names)} in the window>"

    async def close(self) -> None:
        """Remove the watches."""
        watches, self._watches = self._watches, None
        self._is_current = False
        if watches is not None:
            await watches.aclose()

    @property
    def first(self) -> str | None:
        """The next name, as far as is known."""
        return self._names[0] if self._names else None

    def upcoming(self, count: int) -> list[str]:
        """The next names, for reading ahead. Empty while other takers are active, because they would take these
        items."""
        if self._spread > 1.0:
            return []
        return [self._names[index] for index in range(min(count, len(self._names)))]

    # Listing

    async def refresh(self) -> None:
        """List the items if necessary."""
        async with self._refreshing:
            while not self._is_current or (not self._names and self._end is not None):
                await retry(self._zk, self._watch)
                self._is_current = True
                self._missed_by_list = []
                try:
                    await self._list()
                    for change in self._missed_by_list:
                        change()
                except BaseException:
                    self._is_current = False
                    raise
                finally:
                    self._missed_by_list = None

    async def _watch(self) -> None:
        if self._watches is not None:
            return
        async with AsyncExitStack() as watches:
            for path, callback in ((self.path, self._item_changed), (self._claims, self._claim_changed)):
                if path is not None:
                    await watches.enter_async_context(self._zk.watch(path, recursive=True, callback=callback))
            self._zk.on_state(self._state_changed)
            watches.callback(self._zk.off_state, self._state_changed)
            self._watches = watches.pop_all()

    async def _list(self) -> None:
        claimed = await self._names_under(self._claims) if self._claims is not None else ()
        names = sorted(set(await self._names_under(self.path)).difference(claimed))
        count = max(WINDOW_MIN, len(names) // WINDOW_SHARE)
        self._end = names[count] if count < len(names) else None
        self._names = deque(names[:count])

    async def _names_under(self, path: str) -> list[str]:
        while True:
            try:
                names = await retry(self._zk, lambda: self._zk.get_children(path))
            except NoNodeError:
                await retry(self._zk, lambda: self._zk.ensure(path))
                continue
            return [name for name in names if name.startswith(PREFIX)]

    async def renew_if_worn(self) -> None:
        """Start the numbers again, if half of them are used and the queue is empty."""
        if not self._is_worn:
            return
        try:
            acl = (await self._zk.get_acl(self.path)).acl
            async with self._zk.transaction() as transaction:
                transaction.delete(self.path)
                transaction.create(self.path, acl=acl)
        except KeeperError:
            # Usually because there are items. Try again the next time.
            return
        self._is_worn = False

    # Taking names

    def pick(self, count: int, before: str | None = None) -> list[str]:
        """Remove the next ``count`` names from the window, and return them. Only names that sort before ``before``."""
        names = self._names
        eligible = len(names) if before is None else bisect.bisect_left(names, before)
        if not eligible:
            return []
        # An item may overtake only others of the same priority.
        alike = bisect.bisect_left(names, names[0][:-NUMBER_DIGITS] + ":")
        start = self._random.randrange(max(1, min(eligible, alike, int(self._spread))))
        picked = [names[index] for index in range(start, min(eligible, start + count))]
        for _ in picked:
            del names[start]
        self._is_worn = self._is_worn or int(picked[-1][-NUMBER_DIGITS:]) >= _WORN_FROM
        return picked

    def give_back(self, names: Iterable[str]) -> None:
        """Put names back at their places, because they were not taken."""
        for name in names:
            self._add(name)

    def collided(self) -> None:
        """Another taker was first: choose among more names."""
        self._spread = min(self._spread * 2, _SPREAD_MAX)

    def succeeded(self) -> None:
        """No other taker was first: return to the strict order step by step."""
        self._spread = max(self._spread * 0.9, 1.0)

    def _add(self, name: str) -> None:
        if self._end is None or name < self._end:
            index = bisect.bisect_left(self._names, name)
            if index == len(self._names) or self._names[index] != name:
                self._names.insert(index, name)
        self.changed.fire()

    def _drop(self, name: str) -> None:
        index = bisect.bisect_left(self._names, name)
        if index < len(self._names) and self._names[index] == name:
            del self._names[index]

    # Events

    def _state_changed(self, state: State) -> None:
        if state is State.CLOSED:
            # Takers that wait list the items again, and get the client's error.
            self._is_current = False
            self.changed.fire()

    def _item_changed(self, event: WatchEvent) -> None:
        self._take_event(event, EventKind.CREATED, EventKind.DELETED)

    def _claim_changed(self, event: WatchEvent) -> None:
        # The item of a deleted claim can be taken again. If the item was deleted before its claim, the attempt to take
        # it fails.
        self._take_event(event, EventKind.DELETED, EventKind.CREATED)

    def _take_event(self, event: WatchEvent, adds: EventKind, drops: EventKind) -> None:
        name = event.path.rpartition("/")[2]
        if event.kind is EventKind.MISSED:
            self._is_current = False
            self.changed.fire()
        elif name.startswith(PREFIX) and event.kind in (adds, drops):
            self._apply(self._add if event.kind is adds else self._drop, name)

    def _apply(self, change: Callable[[str], None], name: str) -> None:
        change(name)
        if self._missed_by_list is not None:
            self._missed_by_list.append(lambda: change(name))
