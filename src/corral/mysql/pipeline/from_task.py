"""Runs of tasks, from what the coordination service knows about a task."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.mysql.binlog.positions import SKIP, Position
from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.run import Replication
from corral.mysql.settings import read_task

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corral.mysql.pipeline.run import Status
    from corral.mysql.sinks.base import Notes

__all__ = ["make_run", "parse_position"]


def make_run(
    name: str,
    settings: Mapping[str, Any],
    position: str | None,
    report: Callable[[Status], None],
    notes: Notes | None = None,
) -> Replication:
    """A run of a task; not started.

    Args:
        name: the task.
        settings: its table of ``tasks.toml``.
        position: where to continue instead of at the stored position; see :func:`parse_position`. SKIP leaves out the
            next transaction.
        report: is called about once a second, in the thread of the run.
        notes: what the next run has to know, for targets that cannot store it.

    Raises:
        ReplicationError: the settings or the position are wrong.
    """
    skips = position == SKIP
    start = None if position is None or skips else parse_position(position)
    return Replication(read_task(name, settings), report, start, notes, skips=skips)


def parse_position(text: str) -> Position:
    """A position as :meth:`Position.to_json` writes it or ``str`` shows it, or GTIDs as a server shows them.

    Raises ReplicationError.
    """
    try:
        return Position.from_json(text) if text.startswith("{") else Position("", 4, text.partition(" (")[0])
    except ValueError as error:
        raise ReplicationError(str(error)) from error
