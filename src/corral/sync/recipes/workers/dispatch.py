"""The blocking twins of :mod:`corral.recipes.workers.dispatch`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.workers.dispatch import KEPT
from corral.recipes.workers.dispatch import CommandReceiver as AsyncCommandReceiver
from corral.recipes.workers.dispatch import Console as AsyncConsole
from corral.recipes.workers.dispatch import SentCommand as AsyncSentCommand
from corral.sync.client import Client
from corral.sync.lifetimes import Startable
from corral.sync.recipes.membership import Members
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.workers.dispatch import Answer, Command


__all__ = [
    "CommandReceiver",
    "Console",
    "SentCommand",
]


class SentCommand(Twin[AsyncSentCommand], of=AsyncSentCommand):
    """A command that has been sent, and its answers."""

    def __init__(self, zk: Client, workers: Members, path: str, recipients: tuple[str, ...]) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncSentCommand, zk._original, workers._original, path, recipients))

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def recipients(self) -> tuple[str, ...]:
        return self._original.recipients

    def acknowledged(self) -> dict[str, Answer]:
        """Wait until every connected recipient has received the command. Returns all answers, by worker."""
        return self._portal.call(self._original.acknowledged)

    def results(self) -> dict[str, Answer]:
        """Wait until every connected recipient has finished the command. Returns all answers, by worker.

        A worker that has just lost its session counts as absent until it has registered again, although it may still
        process the command. Call :meth:`answers` later. Raises NoNodeError if the command has been deleted.
        """
        return self._portal.call(self._original.results)

    def answers(self) -> dict[str, Answer]:
        """The current answers, by worker."""
        return self._portal.call(self._original.answers)

    def delete(self) -> None:
        """Delete the command and its answers. Workers that have not received it will not get it."""
        self._portal.call(self._original.delete)


class CommandReceiver(Startable, of=AsyncCommandReceiver):
    """A worker that handles commands::

        def obey(command):
            return b"flushed"

        with CommandReceiver(zk, "/billing", "worker-1", obey):
            ...

    Commands are handled one after the other, in the order in which they were sent. That includes commands that were
    sent while this worker was away, if they still exist. Each command is handled at most once, because it is marked
    as received first. A command that an earlier process of this name has received and not finished is answered as
    INTERRUPTED. Answers are written even if connections and sessions are lost. An exception of the handler is
    answered as FAILED.
    """

    _original: AsyncCommandReceiver

    def __init__(
        self,
        zk: Client,
        path: str,
        name: str,
        handler: Callable[[Command], bytes | None],
        *,
        data: bytes = b"",
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            path: the path of the group. It is created if it is missing.
            name: a name that only this worker uses; see :class:`~corral.sync.recipes.Registration`.
            handler: a function that handles a command and returns the result.
            data: the data of the worker's znode.
            acl: for this worker's znode and its answers. A console must be able to read the answers, and to delete
                them.
        """
        portal = zk._portal
        self._stand_for(
            portal, portal.run(AsyncCommandReceiver, zk._original, path, name, portal.body(handler), data=data, acl=acl)
        )

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def name(self) -> str:
        return self._original.name

    def start(self) -> Self:
        """Register, and begin to handle commands. ``with`` calls this.

        Waits while another session has the name. A cancelled call leaves nothing behind.
        """
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Leave the group. A running handler is cancelled, and its command answered as INTERRUPTED."""
        self._portal.leave(self._original.close)


class Console(Startable, of=AsyncConsole):
    """Sends commands::

    with Console(zk, "/billing") as console:
        sent = console.send(b"flush")                     # to all connected workers
        sent = console.send(b"flush", to=["worker-1"])    # to some
        answers = sent.results()
    """

    _original: AsyncConsole

    def __init__(self, zk: Client, path: str, *, kept: int = KEPT, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            path: the path of the group.
            kept: the number of commands that stay in the service, with their answers.
            acl: for the commands. Workers create their answers below them.
        """
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncConsole, zk._original, path, kept=kept, acl=acl))

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def workers(self) -> Members:
        """The connected workers."""
        return Members._of(self._portal, self._original.workers)

    def start(self) -> Self:
        """Read the list of workers and begin to follow it. ``with`` calls this."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop following the workers. Commands that have been sent stay in the service."""
        self._portal.leave(self._original.close)

    def send(self, body: bytes, *, to: Iterable[str] | None = None) -> SentCommand:
        """Send a command to all connected workers, or to those named.

        The command is sent once, even if connections and sessions are lost. If the call is cancelled, it may or may not
        have been sent. The oldest commands beyond ``kept`` are deleted.

        Raises ValueError if there are no recipients, and RequestTooLargeError.
        """
        return SentCommand._of(self._portal, self._portal.call(self._original.send, body, to=to))
