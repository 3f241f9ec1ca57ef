"""Records with their schemas, as Kafka Connect's JsonConverter reads them with ``schemas.enable=true``.

Types and names are Debezium's, for ``decimal.handling.mode=string``.
"""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.sinks.change_records import Record

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.binlog.tables import Column, Table

_INTEGERS: Final = {1: ("int16", "int16"), 2: ("int16", "int32"), 9: ("int32", "int32"), 3: ("int32", "int64")}
"""Signed and unsigned, by the type's number in the protocol."""
_PLAIN: Final = {Kind.FLOAT: "float", Kind.DOUBLE: "double", Kind.DECIMAL: "string"}
_NAMED: Final = {
    Kind.YEAR: ("int32", "time.Year"),
    Kind.DATE: ("int32", "time.Date"),
    Kind.TIME: ("int64", "time.MicroTime"),
    Kind.TIMESTAMP: ("string", "time.ZonedTimestamp"),
    Kind.ENUM: ("string", "data.Enum"),
    Kind.SET: ("string", "data.EnumSet"),
    Kind.JSON: ("string", "data.Json"),
}
_TIMES: Final = dict.fromkeys(("ts_ms", "ts_us", "ts_ns"), "int64")
_SOURCE: Final = {
    **dict.fromkeys(("version", "connector", "name", "snapshot", "db", "table", "gtid", "file", "query"), "string"),
    **dict.fromkeys(("server_id", "pos", "thread"), "int64"),
    **_TIMES,
    "row": "int32",
}


class ConnectSchemas:
    """Adds the schemas of one version of a table to its records."""

    def __init__(self, topic: str, table: Table, labels: Sequence[str | None]) -> None:
        """``labels`` has the name of each column in the records; None if it is hidden."""
        fields = [
            _column_schema(column) | {"field": label, "optional": column.is_nullable}
            for column, label in zip(table.columns, labels, strict=True)
        ]
        row = _struct(f"{topic}.Value", [field for field in fields if field["field"] is not None])
        envelope = [
            row | {"field": "before", "optional": True},
            row | {"field": "after", "optional": True},
            _struct("io.debezium.connector.mysql.Source", _fields(_SOURCE)) | {"field": "source"},
            *_fields({"op": "string", **_TIMES}),
        ]
        self._key = _head(_struct(f"{topic}.Key", [fields[index] for index in table.primary_key or ()]))
        self._value = _head(_struct(f"{topic}.Envelope", envelope))

    def wrap(self, record: Record) -> Record:
        """The record with schemas. A tombstone stays one."""
        key, value, headers = record
        return Record(key and self._key + key + b"}", value and self._value + value + b"}", headers)


def heartbeat_record(prefix: str, *, has_schemas: bool) -> Record:
    """Debezium's heartbeat."""
    key, value = b'{"serverName":"%s"}' % prefix.encode(), b'{"ts_ms":%d}' % (time.time_ns() // 10**6)
    if has_schemas:
        name = "io.debezium.connector.common"
        key = _head(_struct(f"{name}.ServerNameKey", _fields({"serverName": "string"}))) + key + b"}"
        value = _head(_struct(f"{name}.Heartbeat", _fields({"ts_ms": "int64"}))) + value + b"}"
    return Record(key, value)


def _head(schema: dict[str, Any]) -> bytes:
    return b'{"schema":' + json.dumps(schema, ensure_ascii=False, separators=(",", ":")).encode() + b',"payload":'


def _struct(name: str, fields: list[dict[str, Any]]) -> dict[str, Any]:
    return {"type": "struct", "fields": fields, "optional": False, "name": name}


def _fields(types: dict[str, str]) -> list[dict[str, Any]]:
    return [{"type": type_, "optional": True, "field": name} for name, type_ in types.items()]


def _column_schema(column: Column) -> dict[str, Any]:
    kind = column.kind
    if kind is Kind.INTEGER:
        return {"type": _INTEGERS.get(column.type, ("int64", "int64"))[bool(column.unsigned)]}
    if kind is Kind.STRING:
        return {"type": "bytes" if column.collation == BINARY else "string"}
    if kind in _PLAIN:
        return {"type": _PLAIN[kind]}
    if kind is Kind.BITS:
        bits = column.metadata[0] + 8 * column.metadata[1]
        return (
            {"type": "boolean"} if bits == 1 else _named("bytes", "data.Bits") | {"parameters": {"length": str(bits)}}
        )
    if kind is Kind.DATETIME:
        return _named("int64", "time.MicroTimestamp" if column.metadata[:1] > b"\3" else "time.Timestamp")
    if kind is Kind.GEOMETRY:
        return _named("struct", "data.geometry.Geometry") | {"fields": _fields({"wkb": "bytes", "srid": "int32"})}
    if kind is Kind.VECTOR:
        return _named("array", "data.FloatVector") | {"items": {"type": "float", "optional": False}}
    return _named(*_NAMED[kind])


def _named(type_: str, name: str) -> dict[str, Any]:
    return {"type": type_, "name": f"io.debezium.{name}", "version": 1}
