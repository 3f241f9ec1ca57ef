"""The blocking twins of :mod:`corral.recipes.pubsub`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.pubsub import KEPT
from corral.recipes.pubsub import Subscription as AsyncSubscription
from corral.recipes.pubsub import Topic as AsyncTopic
from corral.sync.client import Client
from corral.sync.lifetimes import Startable
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.pubsub import Message, Missed


__all__ = [
    "Subscription",
    "Topic",
]


class Topic(Twin[AsyncTopic], of=AsyncTopic):
    """A topic with messages and subscribers::

        topic = Topic(zk, "/topics/prices")
        topic.publish(b"...")

        with topic.subscribe() as messages:
            for message in messages:
                match message:
                    case Missed(messages): ...
                    case Message(number, data): ...

    It is for small messages, some hundred a second: each one is a transaction of the service, and is kept in its
    memory. The service keeps between ``kept`` and 1.1 times as many messages.
    """

    def __init__(self, zk: Client, path: str, *, kept: int = KEPT, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
        """Prepare it; nothing is sent yet. ``acl`` is for all znodes that are created."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncTopic, zk._original, path, kept=kept, acl=acl))

    @property
    def path(self) -> str:
        return self._original.path

    def publish(self, data: bytes) -> int:
        """Publish a message. Returns its number.

        The message is published once, even if connections and sessions are lost. If the call is cancelled, it may or
        may not have been published. Raises RequestTooLargeError, NoAuthError, QuotaExceededError.
        """
        return self._portal.call(self._original.publish, data)

    def subscribe(self, name: str | None = None, *, from_oldest: bool = False) -> Subscription:
        """All messages after the start of the subscription; see :class:`Subscription`.

        Args:
            name: the service keeps the position under this name. After a restart the subscriber continues there.
            from_oldest: begin with the oldest message that is kept, unless the name has a position.
        """
        return Subscription._of(self._portal, self._portal.run(self._original.subscribe, name, from_oldest=from_oldest))

    def forget(self, name: str) -> None:
        """Delete the position of a subscriber."""
        self._portal.call(self._original.forget, name)


class Subscription(Startable, of=AsyncSubscription):
    """The messages of a topic, as an iterator of :class:`Message` and :class:`Missed`. Made by a :class:`Topic`.

    It continues after lost connections and sessions, without loss as long as the messages are kept. Waiting for the
    next message can be cancelled and repeated. After a restart, a subscription with a name gets the messages again
    that it has not acknowledged. The iteration ends when the subscription or the client is closed.
    """

    _original: AsyncSubscription

    def __init__(self, zk: Client, topic: str, name: str | None, *, from_oldest: bool, acl: Sequence[Acl]) -> None:
        portal = zk._portal
        self._stand_for(
            portal, portal.run(AsyncSubscription, zk._original, topic, name, from_oldest=from_oldest, acl=acl)
        )

    @property
    def name(self) -> str | None:
        return self._original.name

    def start(self) -> Self:
        """Begin. No later message is missed. ``with`` calls this."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """End the subscription. The position of a subscriber with a name stays in the service."""
        self._portal.leave(self._original.close)

    def __iter__(self) -> Self:
        self._original.__aiter__()
        return self

    def __next__(self) -> Message | Missed:
        with self._turn:
            return self._portal.next(self._original.__anext__)

    def acknowledge(self, message: Message) -> None:
        """Store that this message and all earlier ones have been processed. For a subscription with a name.

        Continues after lost connections and sessions. If the call is cancelled, the position may or may not have been
        stored. Raises RuntimeError for a subscription without a name.
        """
        self._portal.call(self._original.acknowledge, message)
