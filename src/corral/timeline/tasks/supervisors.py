"""The specifications that were submitted to a server. Their tasks go on when the server starts again."""

from __future__ import annotations

import json
import logging
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Self

from corral.system.clock import Clock
from corral.system.disk.filesystem import replace_file
from corral.system.disk.lock import DirectoryLock
from corral.system.errors import DirectoryInUseError, StorageError
from corral.system.settings.redaction import REDACTED
from corral.timeline import datasources
from corral.timeline.errors import ChangeRefusedError, SpecificationError, UnknownSupervisorError
from corral.timeline.specification.druid import is_druid, read_druid
from corral.timeline.storage import is_written
from corral.timeline.tasks.supervisor import Supervisor, id_of
from corral.timeline.tasks.task import Limits, Task

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path

    from corral.kafka.client.properties import ClientProperties
    from corral.timeline.iceberg.link import Link
    from corral.timeline.specification.model import Specification
    from corral.timeline.writer import Offsets

log = logging.getLogger("corral.timeline")

# No datasource can have a name that begins with a point.
FILE: Final = ".supervisors.json"
_LOCK: Final = ".supervisors.lock"
_LOOK_S: Final = 1.0


class Supervisors:
    """Runs the tasks that were submitted; a context manager. All methods can be called from any thread.

    One process at a time does this for a folder of datasources. Another one takes over when it ends.
    """

    def __init__(
        self,
        home: Path,
        settings: Callable[[Specification], ClientProperties],
        limits: Limits | None = None,
        clock: Clock | None = None,
        link: Link | None = None,
    ) -> None:
        """``settings`` gives those of a client for a specification. It may raise SpecificationError.

        With ``link`` new datasources are Iceberg tables.
        """
        self._link = link
        self._home = home
        self._settings = settings
        self._limits = limits or Limits()
        self._clock = clock or Clock()
        self._running: dict[str, Supervisor] = {}
        """By id."""
        self._changing = threading.Lock()
        self._held: DirectoryLock | None = None
        self._closed = threading.Event()
        self._problem = ""
        """Why this process does not run the tasks."""
        self._watcher = threading.Thread(target=self._watch, name="timeline-supervisors")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Supervisor]:
        return iter(list(self._running.values()))

    def start(self) -> None:
        """Let the tasks go on that were submitted before."""
        if not self._resume_all():
            self._watcher.start()

    def close(self) -> None:
        """Let all tasks store what they have read, and end. They go on after the next start."""
        self._closed.set()
        if self._watcher.ident is not None:
            self._watcher.join()
        with self._changing:
            for supervisor in self:
                supervisor.announce_stop()
            for supervisor in self:
                supervisor.stop()
            if self._held is not None:
                self._held.close()

    def submit(self, given: Mapping[str, Any], *, keeps_same: bool = False) -> str:
        """Start the task of a specification, instead of an earlier one with the same id. Returns the id.

        With ``keeps_same`` a task with this very specification is left alone. Raises SpecificationError, StorageError.
        """
        if not is_druid(given):
            raise SpecificationError("spec", "is missing: this is not a specification of a Kafka supervisor")
        _refuse_hidden(given, "")
        given = {**given, "suspended": bool(given.get("suspended"))}
        task = self._make_task(given, threading.Event())
        task.check()
        name, key = task.specification.name, id_of(given)
        if "/" in key:
            raise SpecificationError("id", f"{key!r} has a slash, so no address could name it")
        with self._changing:
            self._own()
            old = self._running.get(key)
            if old is not None and old.given == given and keeps_same:
                return key
            for other, supervisor in self._running.items():
                if supervisor.name == name and other != key:
                    raise SpecificationError("dataSource", f"the supervisor {other} fills {name} already")
            has_task = old is not None and old.name == name and not old.is_suspended
            if not has_task and self._has_data(name) and is_written(self._home / name):
                raise SpecificationError("dataSource", f"another process fills {name}: stop it first")
            self._replace(key, given)
        for warning in task.specification.warnings:
            log.warning("%s: %s", key, warning)
        return key

    def suspend(self, key: str, *, suspended: bool = True) -> Mapping[str, Any]:
        """Stop a task for a while, or let it go on. Returns its specification.

        Raises UnknownSupervisorError, ChangeRefusedError.
        """
        with self._changing:
            old = self._find(key)
            if old.is_suspended == suspended:
                raise ChangeRefusedError(f"[{key}] is already {'suspended' if suspended else 'running'}")
            self._replace(key, {**old.given, "suspended": suspended})
            return self._running[key].given

    def suspend_all(self, *, suspended: bool = True) -> None:
        """Stop all tasks for a while, or let all go on."""
        with self._changing:
            for key, old in list(self._running.items()):
                if old.is_suspended != suspended:
                    self._replace(key, {**old.given, "suspended": suspended})

    def hand_off(self, key: str) -> None:
        """Make everything visible that a task has read. Raises UnknownSupervisorError."""
        with self._changing:
            self._replace(key, self._find(key).given)

    def terminate(self, key: str) -> None:
        """Stop a task for ever. Its datasource stays. Raises UnknownSupervisorError."""
        with self._changing:
            self._find(key)
            self._replace(key, None)

    def terminate_all(self) -> None:
        """Stop all tasks for ever."""
        with self._changing:
            for key in list(self._running):
                self._replace(key, None)

    def reset(self, key: str, offsets: Offsets | None = None) -> None:
        """Let a task begin at other offsets, or where its specification begins. Records may then count twice, or never.

        Raises UnknownSupervisorError, SpecificationError, StorageError.
        """
        with self._changing:
            old = self._find(key)
            if offsets is not None:
                _check_topics(offsets, read_druid(old.given))
            old.stop()
            try:
                if self._has_data(old.name):
                    with datasources.open_writer(self._home, old.name, clock=self._clock) as data_set:
                        if offsets:
                            # The caller's offsets are those of the topics as they are now.
                            kept = {
                                topic: ids
                                for topic, ids in data_set.manifest.identities.items()
                                if topic not in offsets
                            }
                            data_set.commit(after=offsets, identities=kept)
                        else:
                            data_set.commit(offsets={}, identities={})
            finally:
                self._start(key, old.given)

    def _find(self, key: str) -> Supervisor:
        self._own()
        if key not in self._running:
            raise UnknownSupervisorError(key)
        return self._running[key]

    def _has_data(self, name: str) -> bool:
        return datasources.exists(self._home, name)

    def _make_task(self, given: Mapping[str, Any], stopped: threading.Event) -> Task:
        specification = read_druid(given)
        settings = self._settings(specification)
        link = None if self._has_data(specification.name) else self._link
        return Task(specification, settings, self._home, stopped, limits=self._limits, clock=self._clock, link=link)

    def _replace(self, key: str, given: Mapping[str, Any] | None) -> None:
        """Change what is stored first: after a crash the new specification holds. None ends the task for ever."""
        stored = {other: supervisor.given for other, supervisor in self._running.items() if other != key}
        if given is not None:
            stored[key] = given
        replace_file(self._home / FILE, json.dumps(stored, indent=1).encode(), mode=0o600)
        old = self._running.get(key)
        if old is not None:
            old.stop()
        if given is not None:
            self._start(key, given)
        else:
            del self._running[key]
        if old is not None and (given is None or self._running[key].name != old.name):
            self._forget(old.name)

    def _start(self, key: str, given: Mapping[str, Any]) -> None:
        supervisor = Supervisor(given, self._make_task, self._clock)
        supervisor.start()
        self._running[key] = supervisor

    def _forget(self, name: str) -> None:
        """Let a datasource say that no task fills it."""
        if self._has_data(name):
            # Another process that fills it has its own specification.
            with (
                suppress(DirectoryInUseError),
                datasources.open_writer(self._home, name, clock=self._clock) as data_set,
            ):
                data_set.commit(specification={})

    def _own(self) -> None:
        """Become the process that runs the tasks of this folder. Raises ChangeRefusedError, StorageError."""
        if self._closed.is_set():
            raise ChangeRefusedError("the server is stopping")
        if self._held is not None:
            return
        self._home.mkdir(parents=True, exist_ok=True)
        try:
            held = DirectoryLock(self._home, _LOCK)
        except DirectoryInUseError as error:
            raise ChangeRefusedError(f"another server runs the tasks of this folder: {error}") from error
        try:
            stored = _read(self._home / FILE)
        except BaseException:
            held.close()
            raise
        self._held = held
        for key, given in stored.items():
            self._start(key, given)

    def _resume_all(self) -> bool:
        """Whether this process runs the tasks now."""
        with self._changing:
            if self._held is None and (self._home / FILE).exists() and not self._closed.is_set():
                try:
                    self._own()
                except (ChangeRefusedError, StorageError) as error:
                    if str(error) != self._problem:
                        log.warning("tasks that were submitted do not run here: %s", error)
                    self._problem = str(error)
            return self._held is not None

    def _watch(self) -> None:
        """Take over from another process, once it has ended."""
        while not self._closed.wait(_LOOK_S):
            if self._resume_all():
                return


def _read(path: Path) -> dict[str, dict[str, Any]]:
    try:
        stored = json.loads(path.read_bytes())
    except FileNotFoundError:
        return {}
    except ValueError as error:
        raise StorageError(f"cannot be read: {error}", path) from error
    if not isinstance(stored, dict) or not all(isinstance(given, dict) for given in stored.values()):
        raise StorageError("has no specifications", path)
    return stored


def _check_topics(offsets: Offsets, specification: Specification) -> None:
    for topic in offsets:
        if not specification.has_topic(topic):
            raise SpecificationError("partitions", f"{specification.name} does not read the topic {topic}")


def _refuse_hidden(given: Any, place: str) -> None:
    """People change what the server shows, and send it back."""
    if isinstance(given, dict):
        for name, value in given.items():
            _refuse_hidden(value, f"{place}.{name}" if place else str(name))
    elif isinstance(given, list):
        for index, value in enumerate(given):
            _refuse_hidden(value, f"{place}[{index}]")
    elif isinstance(given, str) and (given == REDACTED or ("://" in given and REDACTED in given)):
        raise SpecificationError(
            place, f"{REDACTED} stands for a password that is not shown: write the password itself"
        )
