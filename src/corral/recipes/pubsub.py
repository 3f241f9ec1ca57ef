"""Publish and subscribe for small messages: every subscriber gets every message in order, or learns how many it has
missed.

Below the topic's path:

* ``messages/MARK-NUMBER``: the messages; the service numbers them without gaps,
* ``subscribers/NAME``: the position of a subscriber with a name.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.client import DEFAULT_ACL, EventKind
from corral.client.errors import ClientClosedError, NodeExistsError, NoNodeError
from corral.client.lifetimes import Startable
from corral.client.states import State
from corral.client.wakeup import Wakeup
from corral.recipes.retry import create_once, retry
from corral.recipes.sequences import is_unnumbered, number_of

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime
    from typing import Self

    from corral.client import Acl, Client, WatchEvent, Znode

KEPT: Final = 1000
"""The minimum number of messages that a topic keeps by default."""
_PRUNINGS: Final = 10
"""How often old messages are deleted while ``kept`` new ones are published. Each time all names must be listed."""
_WINDOW: Final = 64
"""The number of messages that are read at once."""

log = logging.getLogger("corral.recipes")


class Message(NamedTuple):
    """A message of a topic."""

    number: int
    """From 0, without gaps, until the topic is deleted."""
    data: bytes
    zxid: int
    published: datetime
    """The time by the service's clock."""


class Missed(NamedTuple):
    """Messages were deleted before this subscriber got them."""

    messages: int | None
    """The number of messages; None if it is not known, because the topic was deleted meanwhile."""


class Topic:
    """A topic with messages and subscribers::

        topic = Topic(zk, "/topics/prices")
        await topic.publish(b"...")

        async with topic.subscribe() as messages:
            async for message in messages:
                match message:
                    case Missed(messages): ...
                    case Message(number, data): ...

    It is for small messages, some hundred a second: each one is a transaction of the service, and is kept in its
    memory. The service keeps between ``kept`` and 1.1 times as many messages.
    """

    def __init__(self, zk: Client, path: str, *, kept: int = KEPT, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
        """Prepare it; nothing is sent yet. ``acl`` is for all znodes that are created."""
        zk.check_path(path)
        if kept < 1:
            raise ValueError(f"kept={kept} is not positive: the newest message is always kept")
        self._zk = zk
        self.path: str = path.rstrip("/")
        self._kept = kept
        self._acl = acl

    def __repr__(self) -> str:
        return f"<Topic {self.path}>"

    async def publish(self, data: bytes) -> int:
        """Publish a message. Returns its number.

        The message is published once, even if connections and sessions are lost. If the call is cancelled, it may or
        may not have been published. Raises RequestTooLargeError, NoAuthError, QuotaExceededError.
        """
        path = await create_once(self._zk, _messages(self.path), data, self._acl)
        number = number_of(path)
        if number % max(1, self._kept // _PRUNINGS) == 0:
            await retry(self._zk, lambda: self._prune(number - self._kept))
        return number

    async def _prune(self, last: int) -> None:
        """Delete all messages up to the number ``last``."""
        names = await self._zk.get_children(_messages(self.path))
        old = [self._zk.delete(f"{_messages(self.path)}/{name}") for name in names if number_of(name) <= last]
        for outcome in await asyncio.gather(*old, return_exceptions=True):
            # Another publisher may delete the same messages.
            if isinstance(outcome, BaseException) and not isinstance(outcome, NoNodeError):
                raise outcome

    def subscribe(self, name: str | None = None, *, from_oldest: bool = False) -> Subscription:
        """All messages after the start of the subscription; see :class:`Subscription`.

        Args:
            name: the service keeps the position under this name. After a restart the subscriber continues there.
            from_oldest: begin with the oldest message that is kept, unless the name has a position.
        """
        return Subscription(self._zk, self.path, name, from_oldest=from_oldest, acl=self._acl)

    async def forget(self, name: str) -> None:
        """Delete the position of a subscriber."""
        try:
            await retry(self._zk, lambda: self._zk.delete(_subscriber(self.path, name)))
        except NoNodeError:
            return


class Subscription(Startable):
    """The messages of a topic, as an async iterator of :class:`Message` and :class:`Missed`. Made by a :class:`Topic`.

    It continues after lost connections and sessions, without loss as long as the messages are kept. Waiting for the
    next message can be cancelled and repeated. After a restart, a subscription with a name gets the messages again that
    it has not acknowledged. The iteration ends when the subscription or the client is closed.
    """

    def __init__(self, zk: Client, topic: str, name: str | None, *, from_oldest: bool, acl: Sequence[Acl]) -> None:
        if name is not None and (not name or "/" in name):
            raise ValueError(f"{name!r} is not a valid name: it must not be empty or contain a slash")
        self._zk = zk
        self._topic = topic
        self._path = _messages(topic)
        self.name = name
        self._from_oldest = from_oldest
        self._acl = acl
        self._watch = zk.watch(self._path, recursive=True, callback=self._take)
        self._changed = Wakeup()
        self._is_started = False
        self._is_closed = False
        self._must_list = True
        self._czxid: int | None = None
        """The czxid of the topic that the numbers belong to; None if it does not exist yet."""
        self._position: int | None = -1
        """The number of the last message that was returned or skipped; None if the next one may have any number."""
        self._acknowledged = -1
        self._coming: deque[str] = deque()
        """The paths of messages that have not been read."""
        self._ready: deque[Message] = deque()
        self._was_replaced = False

    def __repr__(self) -> str:
        return f"<Subscription to {self._topic} {self.name or ''} at {self._position}>"

    # Life

    async def start(self) -> Self:
        """Begin. No later message is missed. ``async with`` calls this."""
        if self._is_started:
            raise RuntimeError("a subscription cannot be started twice; make another one")
        self._is_started = True
        await retry(self._zk, self._watch.start)
        self._zk.on_state(self._changed.fire)
        try:
            await self._list()
            if not await self._resume():
                self._begin()
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """End the subscription. The position of a subscriber with a name stays in the service."""
        self._is_closed = True
        self._zk.off_state(self._changed.fire)
        self._changed.fire()
        await self._watch.close()

    def _begin(self) -> None:
        """Set the position of a new subscriber."""
        if self._coming:
            self._position = number_of(self._coming[0]) - 1 if self._from_oldest else number_of(self._coming[-1])
        elif self._czxid is not None:
            self._position = None

    async def _resume(self) -> bool:
        """Continue at the stored position of this name. Returns False if there is none."""
        if self.name is None:
            return False
        path = _subscriber(self._topic, self.name)
        try:
            data = (await retry(self._zk, lambda: self._zk.get(path))).data
        except NoNodeError:
            return False
        czxid, _, number = data.partition(b" ")
        if not (czxid.isdigit() and number.isdigit()):
            log.error("%s does not have the position of a subscriber", path)
            return False
        if int(czxid) == self._czxid:
            self._position = self._acknowledged = int(number)
        else:
            self._was_replaced = True
        return True

    # Reading

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message | Missed:
        if not self._is_started:
            await self.start()
        while not self._is_closed and self._zk.state is not State.CLOSED:
            if self._was_replaced:
                self._was_replaced = False
                return Missed(None)
            if self._ready:
                return self._next()
            changed = self._changed.next
            try:
                if self._must_list:
                    await self._list()
                elif self._coming:
                    await self._read()
                else:
                    await changed.wait()
            except ClientClosedError:
                break
        raise StopAsyncIteration

    def _next(self) -> Message | Missed:
        message = self._ready[0]
        if self._position is not None and message.number > self._position + 1:
            missed = message.number - self._position - 1
            self._position = message.number - 1
            return Missed(missed)
        self._position = message.number
        return self._ready.popleft()

    async def _list(self) -> None:
        self._must_list = False
        try:
            listing = await retry(self._zk, lambda: self._zk.get_listing(self._path))
        except NoNodeError:
            # There are no messages yet, or the topic was deleted. The watch reports when it is created.
            self._coming.clear()
            return
        except BaseException:
            self._must_list = True
            raise
        if self._czxid not in (None, listing.stat.czxid):
            self._was_replaced = True
            self._position = self._acknowledged = -1
            self._ready.clear()
        self._czxid = listing.stat.czxid
        # Keep the paths from events: they may be newer than the list.
        paths = {f"{self._path}/{name}" for name in listing.names if not is_unnumbered(name)}.union(self._coming)
        self._coming = deque(sorted(paths, key=number_of))

    async def _read(self) -> None:
        behind = -1 if self._position is None else self._position
        while self._coming and number_of(self._coming[0]) <= behind:
            self._coming.popleft()
        window = [self._coming[index] for index in range(min(_WINDOW, len(self._coming)))]
        found = await retry(self._zk, lambda: self._fetch(window))
        # From here on nothing waits, so a cancellation cannot lose messages.
        for path, znode in zip(window, found, strict=True):
            self._coming.popleft()
            if znode is not None:
                number = number_of(path)
                self._ready.append(Message(number, znode.data, znode.stat.czxid, znode.stat.created))

    async def _fetch(self, paths: Sequence[str]) -> list[Znode | None]:
        found: list[Znode | None] = []
        for each in await asyncio.gather(*[self._zk.get(path) for path in paths], return_exceptions=True):
            if isinstance(each, NoNodeError):
                found.append(None)
            elif isinstance(each, BaseException):
                raise each
            else:
                found.append(each)
        return found

    def _take(self, event: WatchEvent) -> None:
        if event.kind is EventKind.MISSED or (event.path == self._path and event.kind is not EventKind.DATA_CHANGED):
            self._must_list = True
        elif event.kind is EventKind.CREATED and not is_unnumbered(event.path):
            self._coming.append(event.path)
        self._changed.fire()

    # Acknowledging

    async def acknowledge(self, message: Message) -> None:
        """Store that this message and all earlier ones have been processed. For a subscription with a name.

        Continues after lost connections and sessions. If the call is cancelled, the position may or may not have been
        stored. Raises RuntimeError for a subscription without a name.
        """
        if self.name is None:
            raise RuntimeError(f"{self!r} has no name, so its position cannot be stored")
        if message.number <= self._acknowledged or self._czxid is None or message.zxid < self._czxid:
            # The last condition: the message is from a topic that has been deleted since.
            return
        path = _subscriber(self._topic, self.name)
        data = b"%d %d" % (self._czxid, message.number)
        try:
            await retry(self._zk, lambda: self._zk.set(path, data))
        except NoNodeError:
            await retry(self._zk, lambda: self._create(path, data))
        self._acknowledged = message.number

    async def _create(self, path: str, data: bytes) -> None:
        try:
            await self._zk.create(path, data, acl=self._acl, parents=True)
        except NodeExistsError:
            # An earlier attempt was successful, and its reply was lost.
            await self._zk.set(path, data)


def _messages(topic: str) -> str:
    return f"{topic}/messages"


def _subscriber(topic: str, name: str) -> str:
    return f"{topic}/subscribers/{name}"
