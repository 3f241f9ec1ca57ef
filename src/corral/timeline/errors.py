"""What can go wrong with a datasource."""

from __future__ import annotations

from corral.system.errors import StorageError


class TimelineError(Exception):
    """The work cannot go on until an operator changes something."""


class ConflictError(TimelineError):
    """A commit is refused because another process has changed the datasource. Nothing was stored."""


class TableUnavailableError(StorageError):
    """The catalog or the object store of an Iceberg table has failed. A commit may have happened or not."""


class SpecificationError(TimelineError):
    """A specification asks for something that is wrong or not supported. ``place`` names the field."""

    def __init__(self, place: str, problem: str) -> None:
        super().__init__(f"{place}: {problem}")
        self.place = place
        self.problem = problem


class UnknownSupervisorError(TimelineError):
    """No specification was submitted under this id."""

    def __init__(self, supervisor: str) -> None:
        super().__init__(f"[{supervisor}] does not exist: no specification was submitted under this id")


class ChangeRefusedError(TimelineError):
    """A task cannot be changed like that in its present state."""
