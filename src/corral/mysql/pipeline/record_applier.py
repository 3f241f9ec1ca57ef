"""Applies change records in Debezium's form to the tables of a database."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.record_rows import ImageReader, scale_of

if TYPE_CHECKING:
    from corral.mysql.binlog.rows import Row
    from corral.mysql.binlog.tables import Table
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source


class RecordApplier:
    """Gives each row the values of its last record. So records that a producer repeats do no harm."""

    def __init__(self, target: Target, tables: Source, selection: Selection) -> None:
        """``tables`` is a connection to the target, too."""
        self._target = target
        self._tables = tables
        self._selection = selection
        self._readers: dict[tuple[object, ...], ImageReader] = {}

    def apply(self, name: TableName, key: bytes | None, value: bytes | None, *, is_ordered: bool) -> None:
        """Queue the change of a record. ``is_ordered`` tells that its topic has one partition.

        Raises ValueError if the record is not understood, and ReplicationError.
        """
        target = self._selection.target(name)
        self._target.refuse_triggers(target, lambda other: bool(self._selection.sources(other)))
        if value is None:
            # After compaction, the tombstone may be all that is left of a delete.
            if key is not None:
                image, schema = _unwrapped(key)
                self._target.put(*self._read(name, image, schema), target, is_deleted=True)
            return
        envelope, schema = _unwrapped(value)
        operation, before, after = (envelope.get(field) for field in ("op", "before", "after"))
        schema = next((field for field in schema.get("fields", ()) if field["field"] == "after"), {})
        if operation == "t" and is_ordered:
            self._target.delete_all(target)
        elif operation == "t":
            raise ValueError(f"a truncate has no order among the records of other partitions: correct {target} by hand")
        elif operation == "d" and isinstance(before, dict):
            self._target.put(*self._read(name, before, schema), target, is_deleted=True)
        elif operation in ("c", "r", "u") and isinstance(after, dict):
            table, row = self._read(name, after, schema)
            if isinstance(before, dict):
                old_table, old = self._read(name, before, schema)
                old_key = self._target.writer(old_table, target).key(old)
                if not old_key or old_key != self._target.writer(table, target).key(row):
                    self._target.put(old_table, old, target, is_deleted=True)
            self._target.put(table, row, target, is_deleted=False)
        else:
            raise ValueError("it is not a change record with op, before and after")

    def _read(self, name: TableName, image: dict[str, Any], schema: dict[str, Any]) -> tuple[Table, Row]:
        fields = schema.get("fields", ())
        form = (name, *image, *[f"{each['name']}{each.get('parameters')}" for each in fields if "name" in each])
        if form not in self._readers:
            table, scales = self._table(name, list(image))
            self._readers[form] = ImageReader(table, fields, scales)
        reader = self._readers[form]
        return reader.table, reader.row(image)

    def _table(self, name: TableName, fields: list[str]) -> tuple[Table, dict[str, int | None]]:
        """The columns of the target that take these fields, with the names that they have in records, and scales."""
        target, names = self._selection.target(name), self._selection.column_names(name)
        # Other fields than before: a person may just have altered the table.
        self._target.forget_schemas()
        schema = self._tables.schema(target)
        if schema is None:
            raise ReplicationError(f"the target has no table {target}: create it, or exclude {name}")
        table = self._tables.reader(schema, with_generated=True).table
        known = {column.name: column for column in table.columns}
        columns = []
        for field in fields:
            wanted = names.get(field.lower(), field)
            if wanted not in known:
                raise ReplicationError(f"{target} at the target lacks the column {wanted}: add it")
            columns.append(replace(known[wanted], name=field))
        by_name = {column.name: scale_of(column) for column in schema.columns}
        scales = {field: by_name[names.get(field.lower(), field)] for field in fields}
        return replace(table, schema=name.schema, name=name.table, columns=tuple(columns)), scales


def _unwrapped(data: bytes) -> tuple[dict[str, Any], dict[str, Any]]:
    """The payload of a key or a value, and its schema, which is empty without ``schemas.enable``."""
    try:
        content = json.loads(data)
    except ValueError:
        content = None
    if not isinstance(content, dict):
        raise ValueError(f"{data[:40]!r} is not a JSON object")  # noqa: TRY004 - the data is wrong, not the call
    if content.keys() == {"schema", "payload"} and isinstance(content["payload"], dict):
        return content["payload"], content["schema"] or {}
    return content, {}
