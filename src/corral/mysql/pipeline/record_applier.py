"""Applies change records in Debezium's form to the tables of a database."""

from __future__ import annotations

import base64
import json
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import Kind
from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.record_rows import ImageReader, scale_of
from corral.mysql.pipeline.time_units import UnitCheck
from corral.mysql.servers import quoted, text_literal
from corral.mysql.sinks.json_columns import time_unit

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.mysql.binlog.rows import Row
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.row_statements import RowWriter
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source

_UNAVAILABLE: Final = "__debezium_unavailable_value"
_PLACEHOLDERS: Final = (_UNAVAILABLE, base64.b64encode(_UNAVAILABLE.encode()).decode())
"""What Debezium writes for a TEXT or BLOB that the binlog lacks."""


class RecordApplier:
    """Gives each row the values of its last record. So a repeated record leaves no second row."""

    def __init__(self, target: Target, tables: Source, selection: Selection) -> None:
        """``tables`` is a connection to the target, too."""
        self._target = target
        self._tables = tables
        self._selection = selection
        self._readers: dict[tuple[object, ...], tuple[ImageReader, tuple[str, ...]]] = {}
        """For each form of records, with the target's columns for their key."""

    def apply(self, name: TableName, key: bytes | None, value: bytes | None, *, is_ordered: bool) -> None:
        """Queue the change of a record. ``is_ordered`` tells that no other partition has rows for its target table.

        Raises ValueError if the record is not understood, and ReplicationError.
        """
        target, identity = self._selection.target(name), _key_fields(key)
        self._target.refuse_triggers(target, lambda other: bool(self._selection.sources(other)))
        if value is None:
            # After compaction, the tombstone may be all that is left of a delete.
            image, schema = ({}, {}) if key is None else _unwrapped(key)
            if identity:
                self._target.put(*self._read(name, identity, image, schema), is_deleted=True)
            return
        envelope, schema = _unwrapped(value)
        operation, before, after = (envelope.get(field) for field in ("op", "before", "after"))
        schema = next((field for field in schema.get("fields", ()) if field["field"] == "after"), {})
        if operation == "t" and is_ordered:
            self._target.delete_all(target)
        elif operation == "t":
            raise ValueError(
                f"a truncate has no order among the other partitions or topics that go to {target}: correct it by hand"
            )
        elif operation == "d" and isinstance(before, dict):
            self._target.put(*self._read(name, identity, before, schema), is_deleted=True)
        elif operation in ("c", "r", "u") and isinstance(after, dict):
            _refuse_placeholders(after)
            writer, row = self._read(name, identity, after, schema)
            if isinstance(before, dict):
                old_writer, old = self._read(name, identity, before, schema)
                if not old_writer.has_key or old_writer.key(old) != writer.key(row):
                    self._target.put(old_writer, old, is_deleted=True)
            self._target.put(writer, row, is_deleted=False)
        else:
            raise ValueError("it is not a change record with op, before and after")

    def _read(
        self, name: TableName, identity: tuple[str, ...], image: dict[str, Any], schema: dict[str, Any]
    ) -> tuple[RowWriter, Row]:
        fields = schema.get("fields", ())
        if any(image.get(field) is None for field in identity):
            identity = ()
        named = [f"{each['name']}{each.get('parameters')}" for each in fields if "name" in each]
        form = (name, identity, *image, *named)
        if form not in self._readers:
            self._readers[form] = self._reader(name, identity, list(image), fields)
        reader, key = self._readers[form]
        return self._target.writer(reader.table, self._selection.target(name), key), reader.row(image)

    def _reader(
        self, name: TableName, identity: tuple[str, ...], fields: list[str], schemas: Sequence[Mapping[str, Any]]
    ) -> tuple[ImageReader, tuple[str, ...]]:
        """What reads these fields for the columns of the target, and the columns that take the key."""
        target, names = self._selection.target(name), self._selection.column_names(name)
        # Other fields than before: a person may just have altered the table.
        self._target.forget_schemas()
        schema = self._tables.schema(target)
        if schema is None:
            raise ReplicationError(f"the target has no table {target}: create it, or exclude {name}")
        table = self._tables.reader(schema, with_generated=True).table
        # Names of columns ignore case.
        known = {str(column.name).lower(): column for column in table.columns}
        columns = {}
        for field in fields:
            wanted = names.get(field.lower(), field)
            if wanted.lower() not in known:
                raise ReplicationError(f"{target} at the target lacks the column {wanted}: add it")
            columns[field] = known[wanted.lower()]
        key = tuple(str(columns[field].name) for field in identity)
        if key and not any(set(key) == set(unique) for _, unique in schema.unique_keys):
            raise ReplicationError(
                f"the key of the record is ({', '.join(key)}), so {target} at the target needs that primary or unique"
                " key: add it"
            )
        # The writer renames columns itself.
        labels = {field: field if field.lower() in names else str(columns[field].name) for field in fields}
        scales = {column.name: scale_of(column) for column in schema.columns}
        labelled = tuple(replace(columns[field], name=labels[field]) for field in fields)
        named = {each["field"] for each in schemas if "name" in each}
        checks = {
            labels[field]: UnitCheck(
                f"{target}.{column.name}", time_unit(column), partial(self._has_value, target, str(column.name))
            ).check
            for field, column in columns.items()
            if column.kind is Kind.DATETIME and field not in named
        }
        reader = ImageReader(
            replace(table, schema=name.schema, name=name.table, columns=labelled),
            [{**each, "field": labels.get(each["field"])} for each in schemas],
            {labels[field]: scales[str(columns[field].name)] for field in fields},
            checks,
        )
        return reader, key

    def _has_value(self, table: TableName, column: str, value: str) -> bool:
        return bool(
            self._target.query(f"SELECT 1 FROM {quoted(*table)} WHERE {quoted(column)} = {text_literal(value)} LIMIT 1")
        )


def _key_fields(key: bytes | None) -> tuple[str, ...]:
    """The fields that identify the row of a record; empty if its key does not tell."""
    try:
        image = {} if key is None else _unwrapped(key)[0]
    except ValueError:
        return ()
    # Debezium also takes a unique key that allows NULL, which many rows can have.
    return () if None in image.values() else tuple(image)


def _refuse_placeholders(image: dict[str, Any]) -> None:
    for field, value in image.items():
        if value in _PLACEHOLDERS:
            raise ValueError(
                f"it lacks the value of {field}: set binlog_row_image=FULL at the source, `task skip`, and take a new"
                " snapshot at the producer"
            )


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
