"""Records with their schemas, as Kafka Connect's JsonConverter reads them with ``schemas.enable=true``.

Types and names are Debezium's, for ``decimal.handling.mode=string``.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.sinks.json_columns import time_unit

if TYPE_CHECKING:
    from corral.mysql.binlog.tables import Column
    from corral.mysql.sinks.change_records import Record, RecordEncoder
    from corral.mysql.sinks.json_columns import Decoders

_INTEGERS: Final = {1: ("int8", "int16"), 2: ("int16", "int32"), 9: ("int32", "int32"), 3: ("int32", "int64")}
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
_ORDER: Final = (
    "type",
    "fields",
    "items",
    "keys",
    "values",
    "optional",
    "name",
    "version",
    "doc",
    "parameters",
    "default",
    "field",
)
"""As the converter writes them. The bytes of a key decide its partition."""
_SOURCE: Final = (
    "version:string connector:string name:string ts_ms:int64 snapshot:string? db:string sequence:string? ts_us:int64?"
    " ts_ns:int64? table:string? server_id:int64 gtid:string? file:string pos:int64 row:int32 thread:int64?"
    " query:string?"
)
_SNAPSHOTS: Final = "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental"


class ConnectSchemas:
    """Adds the schemas of one version of a table to its records."""

    def __init__(self, topic: str, encoder: RecordEncoder | None) -> None:
        """Without ``encoder``, the columns are not known, and the records have no rows."""
        fields = []
        key: tuple[int, ...] = ()
        if encoder is not None:
            key = encoder.table.primary_key or ()
            for column, label in zip(encoder.table.columns, encoder.labels, strict=True):
                fields.append(
                    column_schema(column, encoder.decoders) | {"field": label, "optional": column.is_nullable}
                )
        self._key = _head(key_schema(topic, [fields[index] for index in key]))
        self._value = _head(envelope_schema(topic, [field for field in fields if field["field"] is not None]))

    def wrap(self, record: Record) -> Record:
        """The record with schemas. A tombstone stays one, and the headers are keys."""
        key, value, headers = record
        headers = headers and [(name, self._key + other + b"}") for name, other in headers]
        return key and self._key + key + b"}", value and self._value + value + b"}", headers


def key_schema(namespace: str, fields: list[dict[str, Any]]) -> dict[str, Any]:
    """The schema of keys with these fields."""
    return _struct(f"{namespace}.Key", fields)


def envelope_schema(namespace: str, fields: list[dict[str, Any]]) -> dict[str, Any]:
    """The schema of change records whose rows have these fields."""
    row = _struct(f"{namespace}.Value", fields)
    snapshot = _named("string", "data.Enum") | {"parameters": {"allowed": _SNAPSHOTS}, "default": "false"}
    source = [field | snapshot if field["field"] == "snapshot" else field for field in _fields(_SOURCE)]
    block = _struct("event.block", _fields("id:string total_order:int64 data_collection_order:int64"))
    envelope = [
        row | {"field": "before", "optional": True},
        row | {"field": "after", "optional": True},
        _struct("io.debezium.connector.mysql.Source", source) | {"field": "source", "version": 1},
        block | {"field": "transaction", "optional": True, "version": 1},
        *_fields("op:string ts_ms:int64? ts_us:int64? ts_ns:int64?"),
    ]
    return _struct(f"{namespace}.Envelope", envelope) | {"version": 2}


def heartbeat_schemas() -> tuple[dict[str, Any], dict[str, Any]]:
    """The schemas of a heartbeat's key and value."""
    name, version = "io.debezium.connector.common", {"version": 1}
    key = _struct(f"{name}.ServerNameKey", _fields("serverName:string"))
    return key | version, _struct(f"{name}.Heartbeat", _fields("ts_ms:int64")) | version


def heartbeat_record(prefix: str, now_ms: int, *, has_schemas: bool) -> Record:
    """Debezium's heartbeat."""
    key, value = b'{"serverName":"%s"}' % prefix.encode(), b'{"ts_ms":%d}' % now_ms
    if has_schemas:
        key_head, value_head = map(_head, heartbeat_schemas())
        key, value = key_head + key + b"}", value_head + value + b"}"
    return key, value, None


def _head(schema: dict[str, Any]) -> bytes:
    text = json.dumps(_ordered(schema), ensure_ascii=False, separators=(",", ":"))
    return b'{"schema":' + text.encode() + b',"payload":'


def _ordered(schema: dict[str, Any]) -> dict[str, Any]:
    return {
        key: list(map(_ordered, schema[key])) if key == "fields" else schema[key] for key in _ORDER if key in schema
    }


def _struct(name: str, fields: list[dict[str, Any]]) -> dict[str, Any]:
    return {"type": "struct", "fields": fields, "optional": False, "name": name}


def _fields(text: str) -> list[dict[str, Any]]:
    """Fields from ``NAME:TYPE ...``. The type of an optional one ends with ``?``."""
    pairs = [each.split(":") for each in text.split()]
    return [{"type": type_.rstrip("?"), "optional": type_.endswith("?"), "field": name} for name, type_ in pairs]


def column_schema(column: Column, decoders: Decoders) -> dict[str, Any]:
    """The type of a column, as far as the binlog tells it."""
    kind = column.kind
    if kind is Kind.INTEGER:
        return {"type": _INTEGERS.get(column.type, ("int64", "int64"))[bool(column.unsigned)]}
    if column.is_uuid:
        return _named("string", "data.Uuid")
    if kind is Kind.STRING:
        return {"type": "bytes" if column.collation == BINARY else "string"}
    if kind in _PLAIN:
        return {"type": _PLAIN[kind]}
    if kind is Kind.BITS:
        bits = _named("bytes", "data.Bits") | {"parameters": {"length": str(column.bits)}}
        return {"type": "boolean"} if column.bits == 1 else bits
    if kind is Kind.DATETIME:
        return _named("int64", "time.MicroTimestamp" if time_unit(column).microseconds == 1 else "time.Timestamp")
    if kind is Kind.GEOMETRY:
        return _geometry_schema(is_point=column.is_point)
    if kind is Kind.VECTOR:
        return _named("array", "data.FloatVector") | {"items": {"type": "float", "optional": False}}
    if kind in (Kind.ENUM, Kind.SET):
        allowed = ",".join(text.replace(",", "\\,") for text in map(decoders(column.collation), column.members or ()))
        return _named(*_NAMED[kind]) | {"parameters": {"allowed": allowed}}
    return _named(*_NAMED[kind])


def _geometry_schema(*, is_point: bool) -> dict[str, Any]:
    if is_point:
        fields = _fields("x:double y:double wkb:bytes? srid:int32?")
        return _named("struct", "data.geometry.Point") | {"fields": fields, "doc": "Geometry (POINT)"}
    text = {"type": "string", "optional": False}
    extensions = {"type": "map", "keys": text, "values": text, "optional": True, "field": "extensions"}
    fields = [*_fields("wkb:bytes srid:int32?"), extensions]
    return _named("struct", "data.geometry.Geometry") | {"fields": fields, "doc": "Geometry", "version": 2}


def _named(type_: str, name: str) -> dict[str, Any]:
    return {"type": type_, "name": f"io.debezium.{name}", "version": 1}
