"""Whether the tables of the target are still those to which a checkpoint belongs."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.mysql.findings import Finding, some
from corral.mysql.schema.selection import OWN_DATABASE, TableName
from corral.mysql.schema.shapes import read_target_shape
from corral.mysql.sinks.database.marks import has_rows, read_creation_time, read_identities, read_update_times

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from corral.mysql.schema.selection import Selection
    from corral.mysql.servers import Server
    from corral.mysql.sinks.database.marks import Identity, Mark
    from corral.system.clock import Clock

REPLACED: Final = "it was replaced or rebuilt at the target"
EMPTIED: Final = "it was emptied at the target"
AFTER_DIFFERENCE: Final = (
    "if the rows differ on purpose, as in an archive, `task rewind` to the task's own position. If the target was"
    " loaded from a dump, load it again and `task rewind` to the position of the dump. To replace all its rows, drop or"
    " empty the table, or run `corral replicator task snapshot TASK DATABASE.TABLE --zookeeper HOST:PORT`"
)
_INSPECTION_S: Final = 5.0
_INSPECTION_SHARE: Final = 0.01
"""A running task spends at most this share of its time on looking at the tables of the target."""


class Change(Enum):
    """What others have done to a table of the target."""

    NONE = "none"
    EMPTIED = "emptied"
    """The table had rows, and has none."""
    REPLACED = "replaced"
    """The table is another one, or the same one after a rebuild. Only its rows can tell."""


class Sighting(NamedTuple):
    """A table of the target as it is now."""

    identity: Identity
    has_rows: bool

    def change_since(self, mark: Mark) -> Change:
        """What has happened to the table since the task has marked it."""
        if mark.has_rows and not self.has_rows:
            return Change.EMPTIED
        return Change.REPLACED if mark.identity.differs_from(self.identity) else Change.NONE

    def is_abandoned(self, mark: Mark | None) -> bool:
        """Whether this is a copy that the task has left earlier, and whose rows have missed changes since."""
        return mark is not None and mark.is_left and self.has_rows and self.change_since(mark) is Change.NONE


def look_at(run: Callable[[str], Any], server: Server, tables: Collection[TableName]) -> dict[TableName, Sighting]:
    """Those of these tables that the target has."""
    identities = read_identities(run, server, tables)
    return {table: Sighting(identity, has_rows(run, table)) for table, identity in identities.items()}


class InspectionTimer:
    """Tells a running task when to look at the tables of the target again."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due_s = clock.monotonic_s() + _INSPECTION_S

    def run_if_due(self, inspect: Callable[[], None]) -> None:
        """Call ``inspect`` if it is time. The longer it takes, the later the next call comes."""
        began_s = self._clock.monotonic_s()
        if began_s >= self._due_s:
            inspect()
            self._due_s = began_s + max(_INSPECTION_S, (self._clock.monotonic_s() - began_s) / _INSPECTION_SHARE)


def check_taken_tables(
    names: Collection[TableName],
    complete: Collection[TableName],
    before: Selection,
    now: Selection,
    marks: Mapping[TableName, Mark],
    seen: Mapping[TableName, Sighting],
) -> Iterator[Finding]:
    """Whether a change of the settings leads the task to rows that have missed changes.

    ``names`` are tables of the source without a snapshot in progress. The checkpoint has the ``complete`` ones, and
    the selection ``before``.
    """
    remedy = "drop or empty the table, or start the task once with first_copy = false if both sides are the same now"
    for name in names:
        table = now.target(name)
        if table not in seen or not seen[table].has_rows:
            continue
        if not before.has(name) and name not in complete:
            yield Finding(True, f"{name} is newly included, and the target has rows in {table}", remedy)
        elif seen[table].is_abandoned(marks.get(table)):
            problem = f"rename leads {name} back to {table}, which has missed the changes since the task left it"
            yield Finding(True, problem, remedy)


def check_reloaded(
    run: Callable[[str], Any],
    selection: Selection,
    names: Collection[TableName],
    marks: Mapping[TableName, Mark],
    seen: Mapping[TableName, Sighting],
    committed_s: int,
) -> Iterator[Finding]:
    """Whether copies were loaded again after the task's last commit. The changes since then would be applied twice.

    A rebuild writes no rows, and a person's ALTER TABLE changes the shape. After a failover or a restore of the whole
    target, the checkpoint has come with the rows. In these cases, only a comparison can tell.
    """
    replaced = {}
    for name in names:
        mark, sighting = marks.get(table := selection.target(name)), seen.get(table)
        if mark is None or mark.is_left or sighting is None or mark.identity.server != sighting.identity.server:
            continue
        if sighting.has_rows and sighting.change_since(mark) is Change.REPLACED:
            replaced[table] = name
    if not replaced or read_creation_time(run, TableName(OWN_DATABASE, "tasks")) > committed_s:
        return
    reloaded = [
        table
        for table, written_s in read_update_times(run, replaced).items()
        if written_s > committed_s
        and read_target_shape(run, selection, replaced[table]) == marks[table].made | marks[table].own
    ]
    if reloaded:
        problem = f"the checkpoint does not belong to these tables, which were loaded again since: {some(reloaded)}"
        remedy = "`task rewind` to the position of their rows, or drop or empty them if the task takes snapshots"
        yield Finding(True, problem, remedy)


def check_record_targets(
    copies: Mapping[TableName, TableName], marks: Mapping[TableName, Mark], seen: Mapping[TableName, Sighting]
) -> Iterator[Finding]:
    """For a task from topics: whether a table lacks records before the checkpoint. ``copies`` are by their origins."""
    remedy = "`task rewind` to a position without its topic, which reads that topic from its beginning"
    earlier = {mark.origin: table for table, mark in marks.items() if not mark.is_left}
    for name, table in copies.items():
        if table not in seen:
            continue
        mark, previous = marks.get(table), earlier.get(name, table)
        if previous != table and (seen[table].is_abandoned(mark) or marks[previous].has_rows > seen[table].has_rows):
            yield Finding(True, f"rename leads {name} to {table}, which lacks the records that {previous} got", remedy)
        elif mark is not None and not mark.is_left and seen[table].change_since(mark) is Change.EMPTIED:
            yield Finding(True, f"{table} lacks the records before the checkpoint, because {EMPTIED}", remedy)
        elif previous != table or (mark is not None and seen[table].change_since(mark) is Change.REPLACED):
            yield Finding(False, f"{table} may lack records before the checkpoint, because {REPLACED}", remedy)
