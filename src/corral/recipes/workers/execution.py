"""A task that one worker at a time runs, with its progress in the service.

A task is a znode ``TASK`` with the definition as its data, and below it:

* ``instances``: an ephemeral sequential znode of each worker; the one with the smallest number runs the task,
* ``lastCommit``: the progress of the task,
* ``finished``: exists when the task is finished.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from corral.client.errors import ConnectionLoss, NodeExistsError, NoNodeError, SessionExpired, TransactionError
from corral.recipes.locks.lock import QueueContender
from corral.recipes.locks.queue_of_claims import CURATOR
from corral.recipes.ownership import OwnershipLostError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from typing import TypeAlias

    from corral.client import Acl, Client, Transaction, Znode
    from corral.recipes.ownership import Held

    Work: TypeAlias = "Callable[[Execution], Awaitable[object]]"

COMMIT_INTERVAL_S: Final = 1.0

log = logging.getLogger("corral.recipes")


def instances_path(task: str) -> str:
    """The directory of the workers' instances."""
    return f"{task}/instances"


def finished_path(task: str) -> str:
    """The znode that exists when the task is finished."""
    return f"{task}/finished"


def contender(zk: Client, task: str, identifier: str | None, acl: Sequence[Acl]) -> QueueContender:
    """A contender for the right to run ``task``. It raises NoNodeError if there are no ``instances``: a task that was
    deleted must not be created again."""
    return QueueContender(zk, instances_path(task), identifier, acl, name=CURATOR.lock, shared=False, parents=False)


class Execution:
    """One worker's run of a task. The work gets this object.

    Progress is stored in transactions that check the worker's instance. So a worker that has lost the task cannot store
    anything.
    """

    def __init__(self, zk: Client, task: str, held: Held, acl: Sequence[Acl]) -> None:
        self._zk = zk
        self._acl = acl
        self.path = task
        self.held = held
        """The ownership of the task. ``held.token`` is the fencing token for writes to other systems."""
        self.definition: bytes = b""
        """The data of the task's znode at the beginning of this run."""
        self.last_commit: bytes | None = None
        """The progress that was stored last, by this run or an earlier one; None if there is none."""
        self._progress = b""
        self._revision = 0
        self._stored = 0
        self._exists = False
        self._is_finished = False
        self._storing = asyncio.Lock()
        self._changed = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Execution of {self.path} token={self.held.token:#x}>"

    @property
    def name(self) -> str:
        """The task's name."""
        return self.path.rpartition("/")[2]

    def report(self, progress: bytes) -> None:
        """Set the progress that the timer stores next. Earlier reports that have not been stored are skipped."""
        if not isinstance(progress, bytes):
            raise TypeError(f"progress is bytes, not {type(progress).__name__}")
        self._progress = progress
        self._revision += 1
        self._changed.set()

    async def commit(self, progress: bytes | None = None) -> None:
        """Store ``progress``, or the last report, now.

        Returns when a successor would find it. Continues after lost connections. If the call is cancelled, the progress
        may or may not have been stored.

        Raises OwnershipLostError if this worker has lost the task; nothing has been stored then.
        """
        if progress is not None:
            self.report(progress)
        await self._store(finish=False)

    # Storing

    async def load(self) -> None:
        """Read the definition and the last progress. Raises NoNodeError if the task has been deleted."""
        try:
            # The server may not have the last commit of the previous worker yet.
            await self._zk.persist(lambda: self._zk.sync(self.path))
            self.definition = (await self._zk.persist(lambda: self._zk.get(self.path))).data
            stored = await self._zk.persist(self._read)
        except SessionExpired as error:
            raise OwnershipLostError(f"{self.held.path} ended with its session") from error
        if stored is not None:
            self._exists = True
            self.last_commit = stored.data

    async def _read(self) -> Znode | None:
        try:
            return await self._zk.get(self._commit_path)
        except NoNodeError:
            return None

    @property
    def _commit_path(self) -> str:
        return f"{self.path}/lastCommit"

    async def keep(self, interval: float) -> None:
        """Store reports until this is cancelled, at most once in ``interval`` seconds."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            await self._store(finish=False)
            await asyncio.sleep(interval)

    async def flush(self) -> None:
        """Store the last report, if this worker still has the task."""
        if self.held.is_held:
            try:
                await self._store(finish=False)
            except OwnershipLostError:
                log.info("%s: the last progress could not be stored: the task has been lost", self.path)

    async def finish(self) -> None:
        """Store the last report, and mark the task as finished. Raises OwnershipLostError."""
        await self._store(finish=True)

    async def _store(self, *, finish: bool) -> None:
        # One at a time, so that older progress does not replace newer progress.
        async with self._storing:
            while self._stored < self._revision or (finish and not self._is_finished):
                self.held.check()
                revision, progress = self._revision, self._progress
                transaction = self._zk.transaction()
                transaction.check(self.held.path)
                if self._stored < revision:
                    self._add_progress(transaction, progress)
                if finish and not self._is_finished:
                    transaction.create(finished_path(self.path), acl=self._acl)
                if await self._commit(transaction):
                    self._stored = revision
                    self._is_finished = self._is_finished or finish
                    self.last_commit = progress if revision else self.last_commit

    def _add_progress(self, transaction: Transaction, progress: bytes) -> None:
        if self._exists:
            transaction.set(self._commit_path, progress)
        else:
            transaction.create(self._commit_path, progress, acl=self._acl)

    async def _commit(self, transaction: Transaction) -> bool:
        """Commit a transaction. Returns False if it must be tried again, perhaps with other operations."""
        try:
            await transaction.commit()
        except TransactionError as error:
            cause = error.__cause__
            if error.index == 0 and isinstance(cause, NoNodeError):
                # The instance is gone, and the client has not noticed it yet: read it again.
                self.held.watch_claim()
                raise OwnershipLostError(f"{self.held.path} is lost: {self.path} is another worker's") from error
            if error.index == 1 and isinstance(cause, NodeExistsError | NoNodeError) and self._stored < self._revision:
                self._exists = isinstance(cause, NodeExistsError)
                return False
            if isinstance(cause, NodeExistsError):
                # An earlier attempt was successful, and its reply was lost.
                self._is_finished = True
                return False
            raise
        except ConnectionLoss:
            return False
        except SessionExpired as error:
            raise OwnershipLostError(f"{self.held.path} ended with its session") from error
        return True


async def run_task(zk: Client, task: str, held: Held, work: Work, interval: float, acl: Sequence[Acl]) -> None:
    """Run ``work``, store its progress meanwhile, and mark the task as finished.

    Raises OwnershipLostError if the task is lost before, and what ``work`` raises. In all cases ``work`` has ended
    afterwards, and its last report is stored if that is still possible.
    """
    execution = Execution(zk, task, held, acl)
    async with held.cancelling():
        await execution.load()
        worker = asyncio.create_task(_run(work, execution), name=f"work on {task}")
        timer = asyncio.create_task(execution.keep(interval), name=f"progress of {task}")
        try:
            await asyncio.wait({worker, timer}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            cancellation = await _cancel_and_wait((timer, worker))
            # Read both exceptions: asyncio reports those that were never read.
            failures = [each.exception() for each in (timer, worker) if not each.cancelled()]
            await execution.flush()
            if cancellation is not None:
                raise cancellation
        for failure in failures:
            if failure is not None:
                raise failure
        worker.result()
        await execution.finish()


async def _cancel_and_wait(tasks: Sequence[asyncio.Task[None]]) -> asyncio.CancelledError | None:
    """A cancellation of this call is passed on to the tasks, and returned when they have ended.

    Raising it at once would release the claim while the work still runs.
    """
    cancellation = None
    while not all(each.done() for each in tasks):
        for each in tasks:
            each.cancel()
        try:
            await asyncio.wait(tasks)
        except asyncio.CancelledError as error:
            cancellation = error
    return cancellation


async def _run(work: Work, execution: Execution) -> None:
    await work(execution)
