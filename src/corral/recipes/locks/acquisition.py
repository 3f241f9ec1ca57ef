"""Attempts to own something, such as a lock. An attempt ends with ownership, or leaves nothing behind.

Each attempt is a task of its own. The caller that waits for it can be cancelled at any moment, even while the request
that creates a znode is in flight. The attempt then continues, notices that it was given up, and removes its znode. It
ends with the client at the latest; the end of the session then removes the rest.
"""

from __future__ import annotations

import asyncio
import os
import socket
from abc import ABC, abstractmethod
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, ClassVar, Final
from weakref import WeakKeyDictionary

from corral.client import NotSent, SessionExpired
from corral.client.caller import current_caller
from corral.client.errors import NoNodeError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.recipes.locks.queue_of_claims import blocker_of, strays_of
from corral.recipes.ownership import Held, count_blocks
from corral.recipes.retry import shielded
from corral.recipes.sequences import read_czxids

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence
    from contextlib import AbstractAsyncContextManager
    from types import TracebackType
    from typing import Self

    from corral.client import Acl, Client, State, WatchEvent

_OWN_BLOCK_PATIENCE_S: Final = 5.0
"""How long a caller waits for something that it owns itself, before it gets an error. Until then another task may
release it, or the caller's own time limit may end."""


class SharedWatch:
    """One watch callback for all attempts of a client. It sets the events of the attempts that wait for the path.

    A callback for each attempt would stay in the client's watch, with the attempt, after the attempt was given up.
    """

    def __init__(self) -> None:
        self._waiting: dict[str, set[asyncio.Event]] = {}

    def __call__(self, event: WatchEvent) -> None:
        for waiting in self._waiting.get(event.path, ()):
            waiting.set()

    @contextmanager
    def sets(self, event: asyncio.Event, path: str) -> Iterator[Self]:
        """Set ``event`` when a watch on ``path`` fires whose callback is this object."""
        self._waiting.setdefault(path, set()).add(event)
        try:
            yield self
        finally:
            self._waiting[path].discard(event)
            if not self._waiting[path]:
                del self._waiting[path]


_shared_watches: WeakKeyDictionary[Client, SharedWatch] = WeakKeyDictionary()


class Acquisition(ABC):
    """One attempt. Without ``wait``, it ends without ownership if another client is the owner."""

    def __init__(self, client: Client, *, wait: bool) -> None:
        self.client = client
        self._waits = wait
        self.is_given_up = False
        self._caller = current_caller()
        self._removal: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()
        self._shared_watch = _shared_watches.setdefault(client, SharedWatch())
        client.on_state(self._state_changed)
        self._task = asyncio.create_task(self._run(), name=repr(self))
        self._task.add_done_callback(self._over)

    @abstractmethod
    async def _run(self) -> Held | None:
        """Acquire ownership. Returns None if the attempt was given up, or may not wait."""

    async def result(self) -> Held | None:
        """Wait for the end of the attempt. Returns None if it may not wait and another client is first. A cancellation
        gives up the attempt."""
        try:
            return await shielded(self._task)
        except asyncio.CancelledError:
            self.give_up()
            raise

    def give_up(self) -> None:
        """End the attempt without ownership, in the background."""
        self.is_given_up = True
        self._changed.set()
        if self._task.done() and not self._task.cancelled() and self._task.exception() is None:
            held = self._task.result()
            if held is not None:
                self._removal = held.start_release()

    async def over(self) -> None:
        """Return when the attempt has ended. If it was given up, also wait until its znode is removed."""
        await asyncio.wait({self._task})
        if self._removal is not None:
            await asyncio.wait({self._removal})

    def _is_wanted(self) -> bool:
        return not self.is_given_up

    async def _wait_for_change(self, directory: str, claims: int = 1) -> None:
        """Wait for an event, or for another state. Raises RuntimeError if the caller itself has this many claims in
        ``directory``, in blocks that cannot end before this attempt."""
        waits_for_itself = count_blocks(self.client, directory, self._caller) >= claims
        try:
            async with asyncio.timeout(_OWN_BLOCK_PATIENCE_S if waits_for_itself else None):
                await self._changed.wait()
        except TimeoutError:
            raise RuntimeError(
                f"{directory} is not re-entrant: the caller owns it already, in a block around this call, and would "
                "wait for itself"
            ) from None

    def _state_changed(self, state: State) -> None:
        self._changed.set()

    def _over(self, task: asyncio.Task[Held | None]) -> None:
        self.client.off_state(self._state_changed)
        if not task.cancelled():
            # Marks the exception as seen: the caller may have been cancelled.
            task.exception()


class QueueAcquisition(Acquisition):
    """Waits in a queue of claims (:mod:`~corral.recipes.locks.queue_of_claims`) until no earlier claim is in the way.

    If the session ends while the claim waits, a new claim is made, at the end of the queue.
    """

    def __init__(
        self,
        client: Client,
        directory: str,
        name: str,
        data: bytes,
        acl: Sequence[Acl],
        *,
        shared: bool,
        wait: bool,
        parents: bool = True,
    ) -> None:
        """Without ``parents``, NoNodeError is raised if the directory does not exist."""
        self._directory = directory
        self._prefix = f"{directory.rstrip('/')}/"
        self._name = name
        self._data = data
        self._acl = acl
        self._is_shared = shared
        self._makes_parents = parents
        super().__init__(client, wait=wait)

    def __repr__(self) -> str:
        return f"claim on {self._prefix}{self._name}"

    async def _run(self) -> Held | None:
        while self._is_wanted():
            claim = await self._enter()
            if claim is None:
                continue
            try:
                if await self._comes_first(claim) and self._is_wanted():
                    return claim
            except SessionExpired:
                continue
            except Exception:
                claim.start_release()
                raise
            is_refused = claim.is_held
            await claim.release()
            if is_refused:
                break
        return None

    async def _enter(self) -> Held | None:
        try:
            znode = await self.client.create(
                self._prefix + self._name,
                self._data,
                acl=self._acl,
                ephemeral=True,
                sequential=True,
                protected=True,
                parents=self._makes_parents,
            )
        except (SessionExpired, NotSent):
            # Try again in the next session, or with the next connection.
            return None
        session = self.client.session
        # The session may have ended since then. The next session does not own that claim.
        if session is None or session.id != znode.stat.ephemeral_owner:
            return None
        return Held(self.client, session, znode)

    async def _comes_first(self, claim: Held) -> bool:
        """Wait until no other claim is in the way of ``claim``. Returns False if the claim is lost, was given up, or
        may not wait."""
        own_name = claim.path.removeprefix(self._prefix)
        while self._is_wanted():
            self._changed.clear()
            try:
                _, names = await self.client.persist(
                    lambda: asyncio.gather(claim.watch_claim(), self.client.get_children(self._directory))
                )
            except NoNodeError:
                # Another client has deleted the claim or its directory.
                return False
            if not claim.is_held:
                return False
            for stray in strays_of(own_name, names):
                await self._remove_stray(self._prefix + stray, claim)
            czxids = await self.client.persist(partial(read_czxids, self.client, self._directory, names))
            blocker = blocker_of(own_name, names, czxids | {own_name: claim.token}, shared=self._is_shared)
            if blocker is None:
                return claim.is_held
            if czxids.get(blocker) == 0:
                # The claim is gone, but a downgrade may have replaced it by one that is not listed yet.
                continue
            if not self._waits:
                return False
            await self._wait_for(self._prefix + blocker)
        return False

    async def _wait_for(self, path: str) -> None:
        """Return when the claim at ``path`` changes or is gone, or when the state of this attempt changes."""
        with self._shared_watch.sets(self._changed, path) as watch:
            try:
                await self.client.persist(lambda: self.client.get(path, watch=watch))
            except NoNodeError:
                return
            await self._wait_for_change(self._prefix[:-1])

    async def _remove_stray(self, path: str, claim: Held) -> None:
        """Delete a claim of this attempt's marker, unless it belongs to another session: that session may still use
        it."""
        with suppress(NoNodeError):
            znode = await self.client.persist(lambda: self.client.get(path))
            if znode.stat.ephemeral_owner == claim.session.id:
                await self.client.persist(lambda: self.client.delete(path))


@with_kazoo_hints
class Contender(ABC):
    """Wants to own something. The base class of locks and semaphores."""

    _HOLDS_ONE: ClassVar[bool] = True
    """Whether a second ``acquire`` while holding is refused, because it would wait for itself."""

    def __init__(self, client: Client, path: str, identifier: str | None, acl: Sequence[Acl]) -> None:
        client.check_path(path)
        if not isinstance(identifier, str | None):
            raise TypeError(f"{path}: identifier is a str, not {identifier!r}")
        self.client = client
        self.path = path
        self.identifier: str = identifier if identifier is not None else f"{socket.gethostname()}:{os.getpid()}"
        """The name that other clients see in the queue."""
        self._acl = acl
        self._competing = 0
        self._last: Acquisition | None = None
        self._held: Held | None = None
        self._block: AbstractAsyncContextManager[Held] | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path} {self.identifier}>"

    @property
    def is_held(self) -> bool:
        """Whether the last ownership that was acquired through this object still exists."""
        return self._held is not None and self._held.is_held

    async def acquire(self, *, timeout: float | None = None) -> Held:
        """Wait for the ownership.

        The wait continues after lost connections and lost sessions, without limit unless there is a ``timeout`` in
        seconds. A cancelled or timed out call leaves nothing behind: its claim is removed in the background, as soon as
        there is a connection.

        Raises:
            TimeoutError: the ``timeout`` is over.
            RuntimeError: this object already holds it, or waits for it.
            ClientClosedError: the client has been closed, or was never started.
            KeeperError: the service refuses the claim, for example with NoAuthError.
        """
        if timeout is not None and not timeout > 0:
            raise ValueError(f"timeout={timeout!r} is not positive; use try_acquire() to return at once")
        try:
            async with asyncio.timeout(timeout):
                held = await self._acquire(wait=True)
        except TimeoutError:
            raise TimeoutError(f"{self.path}: not acquired within {timeout} s") from None
        assert held is not None
        return held

    async def try_acquire(self) -> Held | None:
        """Acquire it without waiting for another client; None if another client has it or was first. Raises as
        :meth:`acquire`.

        Without a connection this waits for one.
        """
        return await self._acquire(wait=False)

    @asynccontextmanager
    async def hold(self, *, timeout: float | None = None, cancel_when_lost: bool = False) -> AsyncIterator[Held]:
        """Acquire it for an ``async with`` block.

        With ``cancel_when_lost`` the block is cancelled when the ownership is lost. Otherwise the block continues, and
        can check ``held.is_held`` or wait for ``held.lost()``. In both cases the block then raises OwnershipLostError.
        """
        async with await self.acquire(timeout=timeout) as held:
            if cancel_when_lost:
                async with held.cancelling():
                    yield held
            else:
                yield held

    async def __aenter__(self) -> Held:
        if self._block is not None:
            raise RuntimeError(f"{self!r} is in an 'async with' block already: use hold(), or an object for each")
        block = self.hold()
        held = await block.__aenter__()
        self._block = block
        return held

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        block, self._block = self._block, None
        assert block is not None
        return await block.__aexit__(kind, error, trace)

    @abstractmethod
    def _begin(self, *, wait: bool) -> Acquisition:
        """Begin an attempt."""

    async def _acquire(self, *, wait: bool) -> Held | None:
        if self._HOLDS_ONE and (self._competing or self.is_held):
            does = "holds" if self.is_held else "waits for"
            raise RuntimeError(
                f"{self!r} already {does} it and is not re-entrant: let every contender have its own object"
            )
        self._competing += 1
        try:
            if self._last is not None and self._last.is_given_up:
                # The claim of a timed out attempt could still be in the way.
                await self._last.over()
            self._last = self._begin(wait=wait)
            held = await self._last.result()
        finally:
            self._competing -= 1
        if held is not None:
            self._held = held
        return held

    async def _identifiers(self, directory: str, names: Sequence[str]) -> list[str]:
        """The identifiers in the claims with these names. Claims that no longer exist are left out."""
        prefix = f"{directory.rstrip('/')}/"
        found = await asyncio.gather(*[self.client.get(prefix + name) for name in names], return_exceptions=True)
        identifiers = []
        for each in found:
            if isinstance(each, BaseException):
                if not isinstance(each, NoNodeError):
                    raise each
            else:
                identifiers.append(each.data.decode(errors="replace"))
        return identifiers
