"""Notices when others empty or replace a copied table at the target, and keeps the marks that show it."""

from __future__ import annotations

import logging
from dataclasses import replace
from itertools import count
from typing import TYPE_CHECKING

from corral.mysql.errors import ReplicationError
from corral.mysql.findings import raise_for_errors
from corral.mysql.schema.definitions import show_create_table
from corral.mysql.schema.shapes import PRIMARY, is_index, part_definitions, read_source_shape, read_target_shape
from corral.mysql.servers import quoted
from corral.mysql.sinks.database.marks import Identity, Mark, has_rows, read_identities
from corral.mysql.sinks.database.ownership import AFTER_DIFFERENCE, REPLACED, Change, check_reloaded, look_at
from corral.mysql.source.later_changes import may_lose_rows
from corral.mysql.source.privileges import is_denied

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.ownership import Sighting
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source

log = logging.getLogger("corral.replicator")


class TableWatch:
    """Methods take the names of the source. They change only marks, which the caller commits.

    Args:
        is_active: False for a two-way task, whose target others change by design. Then no table gets a mark.
        stops: whether rows that differ stop the task. With a rule for conflicts, others may write to the target.
    """

    def __init__(self, source: Source, target: Target, selection: Selection, *, is_active: bool, stops: bool) -> None:
        self._source = source
        self._target = target
        self._marks = target.marks
        self._selection = selection
        self.is_active = is_active
        self._stops = stops
        self.doubts: dict[TableName, int] = {}
        """The tables to compare with the source. A number changes when an earlier comparison no longer counts."""
        self._numbers = count()

    def mark(self, name: TableName) -> Mark | None:
        """The mark of a table's copy, unless the task has left that copy."""
        mark = self._marks.get(self._selection.target(name)) if self.is_active else None
        return None if mark is None or mark.is_left else mark

    def store(self, name: TableName, mark: Mark | None) -> None:
        """Set the mark of a table's copy."""
        self._marks.put(self._selection.target(name), mark)
        if mark is None or not mark.doubt:
            self.doubts.pop(name, None)

    def look(self, names: Collection[TableName]) -> dict[TableName, Sighting]:
        """The copies that exist, by their names at the target."""
        return look_at(self._target.query, self._target.server, set(map(self._selection.target, names)))

    def take(self, name: TableName, *, is_made: bool, is_repeated: bool = False, seen: Sighting | None = None) -> None:
        """Mark a table that the task has created (``is_made``), or has found at the target.

        ``is_repeated``: it was made by the source's statement and not from its definition, so it may still differ.
        """
        if not self.is_active:
            return
        table, earlier = self._selection.target(name), self.mark(name)
        ours = {} if is_repeated else read_source_shape(self._source.query, self._selection, name)
        theirs = read_target_shape(self._target.query, self._selection, name)
        carried = earlier.carried if earlier else {}
        made = {
            part: text for part, text in theirs.items() if ours.get(part) == text or (is_made and part not in carried)
        }
        if seen is None:
            identities = read_identities(self._target.query, self._target.server, [table], with_ids=False)
            mark = Mark(name, identities.get(table, Identity()))
        else:
            mark = Mark(name, *seen)
        mark.made, mark.own = made, {part: text for part, text in theirs.items() if part not in made}
        mark.omitted = [part for part, text in ours.items() if theirs.get(part) != text]
        self.store(name, mark)

    def stamp(self, names: Collection[TableName]) -> None:
        """Accept tables as they are now: the task has changed them itself, or a person vouches for them."""
        marks = {name: mark for name in names if (mark := self.mark(name))}
        seen = self.look(marks)
        for name, mark in marks.items():
            if sighting := seen.get(self._selection.target(name)):
                mark.identity, mark.has_rows = sighting
                self.store(name, mark)

    def note_copied(self, name: TableName) -> None:
        """Note that the snapshot has written rows."""
        if (mark := self.mark(name)) and not mark.has_rows:
            mark.has_rows = has_rows(self._target.query, self._selection.target(name))
            self.store(name, mark)

    def add_ids(self) -> None:
        """Complete the identities after a snapshot. Reading the ids for each of many tables would be slow."""
        marks = {table: mark for table, mark in self._marks.items() if not mark.identity.table_id and not mark.is_left}
        for table, identity in read_identities(self._target.query, self._target.server, marks).items():
            if not marks[table].identity.differs_from(identity):
                marks[table].identity = identity
                self._marks.put(table, marks[table])

    def inspect(self, names: Collection[TableName], seen: Mapping[TableName, Sighting]) -> dict[TableName, Change]:
        """Compare tables with their marks, and doubt those that were replaced. Returns those that have changed."""
        changes: dict[TableName, Change] = {}
        for name in names:
            mark, sighting = self.mark(name), seen.get(self._selection.target(name))
            if mark is None or sighting is None:
                continue
            if (change := sighting.change_since(mark)) is not Change.NONE:
                changes[name] = change
            if sighting != (mark.identity, mark.has_rows):
                mark.identity, mark.has_rows = sighting
                self.store(name, mark)
            if change is Change.REPLACED:
                self.doubt(name, REPLACED)
            elif mark.doubt and name not in self.doubts:
                self.doubts[name] = next(self._numbers)
        return changes

    def refuse_reloaded(self, names: Collection[TableName], seen: Mapping[TableName, Sighting]) -> None:
        """Raises ReplicationError if tables were loaded again since the checkpoint."""
        if self._stops:
            marks, committed_s = dict(self._marks.items()), self._target.committed_s
            raise_for_errors(check_reloaded(self._target.query, self._selection, names, marks, seen, committed_s))

    def leave(self, origins: Mapping[TableName, TableName]) -> None:
        """Note that the settings no longer lead to these tables of the target, each of which has its origin."""
        seen = look_at(self._target.query, self._target.server, origins) if self.is_active else {}
        for table, name in origins.items():
            self._marks.put(table, Mark(name, *seen[table], is_left=True) if table in seen else None)

    def note_own_rows(self, name: TableName) -> bool:
        """Whether a copy has more rows than the source and its binlog explain. This counts the rows of both sides."""
        mark, table, source = self.mark(name), self._selection.target(name), self._source
        if mark is None or is_denied(source, name) or not source.schema(name) or not self._target.tables.schema(table):
            return False
        ((ours,),) = source.query(f"SELECT COUNT(*) FROM {quoted(*name)}")
        if not self._target.query(f"SELECT 1 FROM {quoted(*table)} LIMIT {int(ours)}, 1"):
            return False
        keys = source.foreign_keys(self._selection)
        parents = {key.parent for key in keys.keys if name in keys.effects(key.parent, None)}
        position = self._target.position
        # After a rewind to GTIDs or a failover, the place in the binlog is unknown. Then the rows are kept.
        can_tell = position.file and position.server == source.server.identity
        if can_tell and not self._target.has_other_writers(table) and may_lose_rows(source, name, parents, position):
            return False
        log.info("%s has rows that the source lacks", table)
        mark.has_own_rows = True
        self.store(name, mark)
        return True

    # Doubts

    def doubt(self, name: TableName, reason: str) -> None:
        """Have a table compared with the source."""
        if mark := self.mark(name):
            log.info("%s will be compared with the source, because %s", name, reason)
            mark.doubt = mark.doubt or reason
            self.doubts[name] = next(self._numbers)
            self.store(name, mark)

    def trust(self, name: TableName) -> None:
        """End the doubt about a table."""
        self.doubts.pop(name, None)
        if mark := self.mark(name):
            self.store(name, replace(mark, doubt="", difference=""))

    def accept(self, name: TableName) -> None:
        """A person vouches for a table. Rows that only the target has then stop the task no second time."""
        if (mark := self.mark(name)) and mark.difference:
            self.note_own_rows(name)
        self.trust(name)

    def judge(self, name: TableName, difference: str) -> None:
        """Take the result of a comparison, and commit it. Raises ReplicationError if the rows differ."""
        mark = self.mark(name)
        if mark is None or not (difference and self._stops):
            if mark is not None and difference:
                log.warning(
                    "%s", describe_difference(self._selection.target(name), replace(mark, difference=difference))
                )
            elif mark is not None:
                log.info("%s has the rows of the source", name)
            self.trust(name)
            self._target.commit()
            return
        mark.difference = difference
        self.store(name, mark)
        self._target.commit()
        raise ReplicationError(f"{describe_difference(self._selection.target(name), mark)}: {AFTER_DIFFERENCE}")

    # Columns and indexes

    def note_own_parts(self, name: TableName) -> Mark | None:
        """Note what people have added, changed and dropped at the target. Call it before the task changes a table."""
        mark = self.mark(name)
        shape = read_target_shape(self._target.query, self._selection, name) if mark else {}
        if mark is not None and shape:
            mark.dropped = sorted({*mark.dropped, *mark.made} - shape.keys())
            mark.own = {part: text for part, text in shape.items() if mark.made.get(part) != text}
            mark.made = {part: text for part, text in shape.items() if part not in mark.own}
            self.store(name, mark)
        return mark

    def note_altered(self, name: TableName) -> None:
        """Note what the task's own DDL has made of a table."""
        if (mark := self.mark(name)) is None:
            return
        shape = read_target_shape(self._target.query, self._selection, name)
        # A person's index follows the columns that the source renames or drops.
        mark.own = {
            part: text
            for part, text in shape.items()
            if part in mark.own and (is_index(part) or mark.own[part] == text)
        }
        mark.made = {part: text for part, text in shape.items() if part not in mark.own}
        mark.omitted = [part for part in mark.omitted if part not in mark.made]
        mark.dropped = [part for part in mark.dropped if part not in shape]
        mark.is_altered = True
        self.store(name, mark)
        if mark.doubt:
            self.doubts[name] = next(self._numbers)

    def move(self, moves: Mapping[TableName, TableName]) -> None:
        """Note that the task has renamed tables."""
        marks = {new: self.mark(old) for old, new in moves.items()}
        for old in moves:
            self.store(old, None)
        for new, mark in marks.items():
            self.store(new, mark and replace(mark, origin=new))

    def own_parts(self, name: TableName) -> dict[str, str]:
        """The definitions of the columns and indexes that only the target has, by their keys in a shape."""
        mark = self.note_own_parts(name)
        if mark is None or not mark.own:
            return {}
        ours = read_source_shape(self._source.query, self._selection, name)
        definitions = part_definitions(show_create_table(self._target.query, self._selection.target(name)) or "")
        parts = mark.own.keys() - {*ours, *mark.omitted, PRIMARY}
        return {part: text for part, text in definitions.items() if part in parts}

    def note_discarded(self, name: TableName, carried: dict[str, str]) -> None:
        """Note that a table will be dropped and created again, with these parts of its own."""
        self.store(name, Mark(name, carried=carried) if carried else None)


def describe_difference(table: TableName, mark: Mark) -> str:
    """Why a table of the target does not belong to the checkpoint."""
    return f"{table} was compared with the source, because {mark.doubt}, and it is not a copy: {mark.difference}"
