"""Commands from a console to all workers or to some, with their answers.

Below the path of a group of workers:

* ``workers/NAME``: an ephemeral znode of each connected worker,
* ``commands/MARK-NUMBER``: a command: a line of JSON with the names of its recipients, and the body,
* ``commands/MARK-NUMBER/NAME``: the answer of a worker: a line of JSON with its state, and the result.
"""

from __future__ import annotations

import asyncio
import logging
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import uuid4

from corral.client import DEFAULT_ACL
from corral.client.errors import (
    ClientClosedError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    RequestTooLargeError,
    SessionExpired,
)
from corral.client.lifetimes import Startable
from corral.client.states import State
from corral.client.wakeup import Wakeup
from corral.recipes.json_header import join, split
from corral.recipes.membership import Members, Registration
from corral.recipes.retry import Reconciler, create_once, retry
from corral.recipes.sequences import is_unnumbered, number_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Container, Iterable, Sequence
    from typing import Self

    from corral.client import Acl, Cache, Client

KEPT: Final = 100
"""The number of commands that a console keeps in the service by default."""

log = logging.getLogger("corral.recipes")


class AnswerState(Enum):
    """The state of a command at a worker."""

    SENT = "sent"
    """The worker is connected, and has not received the command yet."""
    RECEIVED = "received"
    """The worker is processing the command."""
    DONE = "done"
    """The result is what the handler returned."""
    FAILED = "failed"
    """The handler raised an exception; the result is its message."""
    INTERRUPTED = "interrupted"
    """The worker ended while it processed the command. The command is not repeated, because part of it may have been
    done."""
    ABSENT = "absent"
    """The worker is not connected, and has not finished the command. If it comes back before the command is deleted, it
    receives the command."""


_FINAL: Final = (AnswerState.DONE, AnswerState.FAILED, AnswerState.INTERRUPTED)


class Answer(NamedTuple):
    """The answer of a worker to a command."""

    worker: str
    state: AnswerState
    result: bytes = b""


class Command(NamedTuple):
    """A command as a worker receives it."""

    path: str
    number: int
    """Larger for each later command."""
    recipients: tuple[str, ...]
    body: bytes


class Console(Startable):
    """Sends commands::

    async with Console(zk, "/billing") as console:
        sent = await console.send(b"flush")                     # to all connected workers
        sent = await console.send(b"flush", to=["worker-1"])    # to some
        answers = await sent.results()
    """

    def __init__(self, zk: Client, path: str, *, kept: int = KEPT, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            path: the path of the group.
            kept: the number of commands that stay in the service, with their answers.
            acl: for the commands. Workers create their answers below them.
        """
        zk.check_path(path)
        if kept < 1:
            raise ValueError(f"kept={kept} is not positive: the newest command is always kept")
        self._zk = zk
        self.path: str = path.rstrip("/")
        self.workers: Members = Members(zk, f"{self.path}/workers")
        """The connected workers."""
        self._kept = kept
        self._acl = acl

    def __repr__(self) -> str:
        return f"<Console {self.path}: {len(self.workers)} workers>"

    async def start(self) -> Self:
        """Read the list of workers and begin to follow it. ``async with`` calls this."""
        await self.workers.start()
        return self

    async def close(self) -> None:
        """Stop following the workers. Commands that have been sent stay in the service."""
        await self.workers.close()

    async def send(self, body: bytes, *, to: Iterable[str] | None = None) -> SentCommand:
        """Send a command to all connected workers, or to those named.

        The command is sent once, even if connections and sessions are lost. If the call is cancelled, it may or may not
        have been sent. The oldest commands beyond ``kept`` are deleted.

        Raises ValueError if there are no recipients, and RequestTooLargeError.
        """
        if isinstance(to, str | bytes):
            raise TypeError(f"to={to!r}: give the names of the recipients as a list")
        if not isinstance(body, bytes):
            raise TypeError(f"a command is bytes, not {type(body).__name__}")
        recipients = tuple(sorted(set(to))) if to is not None else tuple(member.name for member in self.workers)
        if not recipients:
            raise ValueError(f"{self.path}: no recipients")
        data = join({"to": recipients}, body)
        path = await create_once(self._zk, _commands(self.path), data, self._acl)
        await self._delete_oldest()
        return SentCommand(self._zk, self.workers, path, recipients)

    async def _delete_oldest(self) -> None:
        names = await retry(self._zk, lambda: self._zk.get_children(_commands(self.path)))
        for name in sorted(names, key=number_of)[: -self._kept]:
            try:
                await retry(self._zk, lambda name=name: self._zk.delete_tree(f"{_commands(self.path)}/{name}"))  # type: ignore[misc]
            except (NoNodeError, NotEmptyError):
                # Another console deletes it as well, or a worker has just answered. The next command will delete it.
                continue


class SentCommand:
    """A command that has been sent, and its answers."""

    def __init__(self, zk: Client, workers: Members, path: str, recipients: tuple[str, ...]) -> None:
        self._zk = zk
        self._workers = workers
        self.path = path
        self.recipients = recipients

    def __repr__(self) -> str:
        return f"<SentCommand {self.path} to {', '.join(self.recipients)}>"

    async def acknowledged(self) -> dict[str, Answer]:
        """Wait until every connected recipient has received the command. Returns all answers, by worker."""
        return await self._wait((AnswerState.RECEIVED, AnswerState.ABSENT, *_FINAL))

    async def results(self) -> dict[str, Answer]:
        """Wait until every connected recipient has finished the command. Returns all answers, by worker.

        A worker that has just lost its session counts as absent until it has registered again, although it may still
        process the command. Call :meth:`answers` later. Raises NoNodeError if the command has been deleted.
        """
        return await self._wait((AnswerState.ABSENT, *_FINAL))

    async def answers(self) -> dict[str, Answer]:
        """The current answers, by worker."""
        return await self._wait(tuple(AnswerState))

    async def delete(self) -> None:
        """Delete the command and its answers. Workers that have not received it will not get it."""
        try:
            await retry(self._zk, lambda: self._zk.delete_tree(self.path))
        except NoNodeError:
            return

    async def _wait(self, states: Container[AnswerState]) -> dict[str, Answer]:
        wakeup = Wakeup()
        self._workers.on_change(wakeup.fire)
        self._zk.on_state(wakeup.fire)
        cache = await retry(self._zk, lambda: self._zk.cache(self.path).start())
        cache.on_change(wakeup.fire)
        try:
            while True:
                changed = wakeup.next
                if self._zk.state is State.CLOSED:
                    raise ClientClosedError("the client is closed")
                if self.path not in cache:
                    raise NoNodeError(f"{self.path} has been deleted")
                if self._are_in(cache, states):
                    # A worker may have answered just before it left, and the answer may still be missing here.
                    await retry(self._zk, cache.sync)
                    if self._are_in(cache, states):
                        return {worker: self._answer(cache, worker) for worker in self.recipients}
                await changed.wait()
        finally:
            self._workers.off_change(wakeup.fire)
            self._zk.off_state(wakeup.fire)
            await cache.close()

    def _are_in(self, cache: Cache, states: Container[AnswerState]) -> bool:
        return all(self._answer(cache, worker).state in states for worker in self.recipients)

    def _answer(self, cache: Cache, worker: str) -> Answer:
        znode = cache.get(f"{self.path}/{worker}")
        if znode is not None:
            header, result = split(znode.data)
            state = AnswerState(header["state"]) if header is not None else AnswerState.FAILED
            if state in _FINAL:
                return Answer(worker, state, result)
        if worker not in self._workers:
            return Answer(worker, AnswerState.ABSENT)
        return Answer(worker, AnswerState.SENT if znode is None else AnswerState.RECEIVED)


class CommandReceiver(Startable):
    """A worker that handles commands::

        async def obey(command):
            return b"flushed"

        async with CommandReceiver(zk, "/billing", "worker-1", obey):
            ...

    Commands are handled one after the other, in the order in which they were sent. That includes commands that were
    sent while this worker was away, if they still exist. Each command is handled at most once, because it is marked as
    received first. A command that an earlier process of this name has received and not finished is answered as
    INTERRUPTED. Answers are written even if connections and sessions are lost. An exception of the handler is answered
    as FAILED.
    """

    def __init__(
        self,
        zk: Client,
        path: str,
        name: str,
        handler: Callable[[Command], Awaitable[bytes | None]],
        *,
        data: bytes = b"",
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            path: the path of the group. It is created if it is missing.
            name: a name that only this worker uses; see :class:`~corral.recipes.membership.Registration`.
            handler: a coroutine function that handles a command and returns the result.
            data: the data of the worker's znode.
            acl: for this worker's znode and its answers. A console must be able to read the answers, and to delete
                them.
        """
        self._zk = zk
        self.path: str = path.rstrip("/")
        self.name = name
        self._handler = handler
        self._registration = Registration(zk, f"{self.path}/workers", name, data, acl=acl)
        self._acl = acl
        self._token = uuid4().hex
        self._seen: set[str] = set()
        self._reconciler = Reconciler(zk, self._handle_new, f"commands to {self.path}/workers/{name}")

    def __repr__(self) -> str:
        return f"<CommandReceiver {self.name} of {self.path}>"

    async def start(self) -> Self:
        """Register, and begin to handle commands. ``async with`` calls this.

        Waits while another session has the name. A cancelled call leaves nothing behind.
        """
        await self._registration.start()
        try:
            await self._reconciler.start(lambda: True)
        except BaseException:
            await self._registration.close()
            raise
        return self

    async def close(self) -> None:
        """Leave the group. A running handler is cancelled, and its command answered as INTERRUPTED."""
        try:
            await self._reconciler.close()
        finally:
            await self._registration.close()

    # Handling

    async def _handle_new(self) -> None:
        top = _commands(self.path)
        try:
            names = await self._zk.get_children(top, watch=self._reconciler.wake)
        except NoNodeError:
            await self._zk.ensure(top, acl=self._acl)
            self._reconciler.wake()
            return
        self._seen.intersection_update(names)
        for name in sorted({name for name in names if not is_unnumbered(name)} - self._seen, key=number_of):
            command = await self._read(f"{top}/{name}", number_of(name))
            if command is not None and self.name in command.recipients and await self._receive(command.path):
                # Mark it first: even if this fails, the command is not handled again.
                self._seen.add(name)
                await self._handle(command)
            self._seen.add(name)

    async def _read(self, path: str, number: int) -> Command | None:
        try:
            header, body = split((await self._zk.get(path)).data)
        except NoNodeError:
            return None
        recipients = header.get("to") if header is not None else None
        if not isinstance(recipients, list):
            log.error("%s is not a command: it has no recipients", path)
            return None
        return Command(path, number, tuple(recipients), body)

    async def _receive(self, path: str) -> bool:
        """Mark the command as received. Returns False if it must not be handled."""
        await self._registration.registered()
        answer = f"{path}/{self.name}"
        try:
            await self._zk.create(answer, self._encode(AnswerState.RECEIVED), acl=self._acl)
        except NoNodeError:
            return False
        except NodeExistsError:
            try:
                header, _ = split((await self._zk.get(answer)).data)
            except NoNodeError:
                return False
            if header is None:
                return False
            if header.get("by") == self._token:
                # An earlier attempt was successful, and its reply was lost.
                return True
            if header.get("state") == AnswerState.RECEIVED.value:
                await self._answer(path, AnswerState.INTERRUPTED)
            return False
        return True

    async def _handle(self, command: Command) -> None:
        state, result = AnswerState.DONE, b""
        try:
            returned = await self._handler(command)
            if returned is not None and not isinstance(returned, bytes):
                raise TypeError(f"the handler returned {type(returned).__name__}, not bytes")  # noqa: TRY301
            result = returned or b""
        except asyncio.CancelledError:
            try:
                await self._zk.persist(lambda: self._write(command.path, AnswerState.INTERRUPTED, b""))
            except (SessionExpired, ClientClosedError):
                log.warning("%s was interrupted, and the answer could not be written", command.path)
            raise
        except Exception as error:
            log.exception("%s failed", command.path)
            state, result = AnswerState.FAILED, f"{type(error).__name__}: {error}".encode()
        await self._answer(command.path, state, result)

    async def _answer(self, path: str, state: AnswerState, result: bytes = b"") -> None:
        try:
            await retry(self._zk, lambda: self._write(path, state, result))
        except RequestTooLargeError as error:
            message = str(error).encode()
            await retry(self._zk, lambda: self._write(path, AnswerState.FAILED, message))

    async def _write(self, path: str, state: AnswerState, result: bytes) -> None:
        try:
            await self._zk.set(f"{path}/{self.name}", self._encode(state, result))
        except NoNodeError:
            log.info("%s has been deleted; its result is dropped", path)

    def _encode(self, state: AnswerState, result: bytes = b"") -> bytes:
        return join({"state": state.value, "by": self._token}, result)


def _commands(path: str) -> str:
    return f"{path}/commands"
