"""One specification that was submitted, and the thread that follows it."""

from __future__ import annotations

import logging
import threading
from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.client.errors import ClientError
from corral.system.backoff import Backoff
from corral.system.errors import StorageError
from corral.timeline.errors import TimelineError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corral.system.clock import Clock
    from corral.timeline.tasks.task import Task

log = logging.getLogger("corral.timeline")

_AGAIN_S: Final = 5.0
_ERRORS_KEPT: Final = 10


class TaskFailure(NamedTuple):
    """Why a task ended."""

    time_ms: int
    kind: str
    reason: str


def data_set_of(given: Mapping[str, Any]) -> str:
    """The name of the datasource that a specification of Druid's fills; empty if it has none."""
    spec = given.get("spec") or given
    return str((spec.get("dataSchema") or {}).get("dataSource") or "")


def id_of(given: Mapping[str, Any]) -> str:
    """The id of a specification: that of the datasource, unless it has its own."""
    return str(given.get("id") or data_set_of(given))


class Supervisor:
    """Runs the task of a specification, and begins again after errors. It is replaced when anything changes."""

    def __init__(
        self, given: Mapping[str, Any], make_task: Callable[[Mapping[str, Any], threading.Event], Task], clock: Clock
    ) -> None:
        """``given`` has the passwords, too."""
        self.given = given
        self.name = data_set_of(given)
        """Of the datasource."""
        self.is_suspended = bool(given.get("suspended"))
        self.failures: deque[TaskFailure] = deque(maxlen=_ERRORS_KEPT)
        self._make_task = make_task
        self._clock = clock
        self._stopped = threading.Event()
        self._task: Task | None = None
        self._has_failed = False
        self._thread: threading.Thread | None = None

    @property
    def state(self) -> str:
        """One of Druid's words."""
        if self.is_suspended:
            return "SUSPENDED"
        state = "PENDING" if self._task is None else self._task.state
        # A task that begins again is not healthy before it runs.
        return "UNHEALTHY_TASKS" if state == "PENDING" and self._has_failed else state

    @property
    def lag(self) -> int:
        """Offsets between what was read and the ends of the topics."""
        return 0 if self._task is None else self._task.lag

    def start(self) -> None:
        """Return when queries know the datasource. What fails is tried again later."""
        try:
            self._prepare()
        except Exception as error:
            self._keep(error)
        if not self.is_suspended:
            self._thread = threading.Thread(target=self._run, name=self.name)
            self._thread.start()

    def announce_stop(self) -> None:
        """Let the task store what it has read, and end."""
        self._stopped.set()

    def stop(self) -> None:
        """Return when the task has stored what it has read."""
        self.announce_stop()
        if self._thread is not None:
            self._thread.join()

    def _prepare(self) -> None:
        self._task = None
        task = self._make_task(self.given, self._stopped)
        task.prepare()
        self._task = task

    def _run(self) -> None:
        backoff = Backoff.up_to(_AGAIN_S, clock=self._clock.monotonic_s)
        while not self._stopped.is_set():
            try:
                if self._task is None:
                    self._prepare()
                if self._task is not None:
                    self._task.run()
            except Exception as error:
                self._keep(error)
                self._task = None
                self._stopped.wait(backoff.next())

    def _keep(self, error: Exception) -> None:
        from confluent_kafka import KafkaException

        if isinstance(error, KafkaException):
            reason = str(error.args[0].str())
        elif isinstance(error, (ClientError, TimelineError, StorageError)):
            reason = str(error)
        else:
            reason = repr(error)
        if not self.failures or self.failures[-1].reason != reason:
            is_expected = isinstance(error, (ClientError, KafkaException, TimelineError, StorageError))
            log.warning("%s: %s", self.name, reason, exc_info=None if is_expected else error)
        self._has_failed = True
        self.failures.append(TaskFailure(self._clock.wall_ms(), type(error).__name__, reason))
