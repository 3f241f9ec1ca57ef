"""Turns the records of ``corral topic consume`` into output."""

from __future__ import annotations

import csv
import io
import json
from collections import UserString
from typing import TYPE_CHECKING, Any, Final, Protocol

from corral.cli.csv_output import CsvCells
from corral.cli.messaging.records.templates import compile_template
from corral.kafka.records.json_lines import JsonPart, format_headers, format_record
from corral.schemas.files import AvroWriter
from corral.schemas.framing import write_varint
from corral.schemas.json_values import to_json, to_plain
from corral.schemas.kinds import FIRST_MESSAGE
from corral.system.json_text import is_document, members, on_one_line

if TYPE_CHECKING:
    from corral.cli.messaging.records.schema_options import Decoders
    from corral.kafka.records.batch import Record
    from corral.schemas.collection import Decoded
    from corral.schemas.kinds import Schema

_RECORD_COLUMNS: Final = ("@partition", "@offset", "@timestamp", "@key", "@value", "@headers")


class OutputError(ValueError):
    """A record cannot be written in the chosen format."""


class Formatter(Protocol):
    """One output format."""

    def __call__(self, partition: int, record: Record, /) -> bytes:
        """The output for a record. Raises OutputError, SchemaError and LimitError."""


def _json_text(decoded: Decoded, data: bytes) -> str:
    """JSON in a record keeps its digits."""
    if decoded.encoder.schema.kind == "JSON":
        return on_one_line(data[len(decoded.encoder.prefix) :].decode(errors="replace"))
    return to_json(decoded.value)


def _readable(decoders: Decoders | None, record: Record) -> Record:
    """The record with JSON for each part that has a schema. A plain string has no quotes."""
    if decoders is None:
        return record
    parts: dict[str, Any] = {}
    for name, data in (("key", record.key), ("value", record.value)):
        if data is not None and (decoded := decoders.decode(name, data, record.headers)) is not None:
            is_text = decoded.encoder.schema.kind == "Avro" and isinstance(plain := to_plain(decoded.value), str)
            parts[name] = (plain if is_text else _json_text(decoded, data)).encode()
    return record._replace(**parts)


def template_formatter(template: str, topic: str, null: bytes, decoders: Decoders | None) -> Formatter:
    """Records in a form of the user's."""
    fill = compile_template(template, topic, null)
    return fill if decoders is None else lambda partition, record: fill(partition, _readable(decoders, record))


def json_formatter(topic: str, decoders: Decoders | None) -> Formatter:
    """Lines that ``produce --json`` reads."""

    def format_line(partition: int, record: Record) -> bytes:
        parts = []
        for name, data in (("key", record.key), ("value", record.value)):
            if decoders and data is not None and (decoded := decoders.decode(name, data, record.headers)) is not None:
                schema, path = decoded.encoder.schema, decoded.encoder.message_path
                schema_id = decoded.schema_id if decoded.encoder.prefix and isinstance(decoded.schema_id, int) else None
                has_name = schema_id is not None and path != FIRST_MESSAGE
                message = next((title for title, other in schema.messages.items() if has_name and other == path), "")
                # A null would be read back as a tombstone, so it stays encoded.
                if decoded.value is not None:
                    parts.append(JsonPart(name, _json_text(decoded, data), schema_id, message))
        return format_record(topic, partition, record, parts)

    return format_line


class CsvFormatter:
    """A row for each record. Without ``columns`` they are the fields of the first value, if that is a JSON object."""

    def __init__(
        self, columns: tuple[str, ...], null: str, decoders: Decoders | None, *, for_spreadsheet: bool
    ) -> None:
        self._columns = columns
        self.unseen_columns = set(columns) - set(_RECORD_COLUMNS)
        """Chosen columns that no value has had so far."""
        self._takes_all_fields = False
        self._null = null
        self._decoders = decoders
        self._cells = CsvCells(for_spreadsheet=for_spreadsheet)
        # Without the byte-order mark, Excel does not read UTF-8.
        self._start: str | None = "\ufeff" if for_spreadsheet else ""
        self._buffer = io.StringIO()
        # With this line end, Python quotes cells that have CR or LF.
        self._writer = csv.writer(self._buffer, lineterminator="\r\n")

    def __call__(self, partition: int, record: Record) -> bytes:
        """See :class:`Formatter`."""
        record = _readable(self._decoders, record)
        key, value = (None if data is None else data.decode(errors="surrogateescape") for data in record[2:4])
        fields = _fields_of(value)
        self.unseen_columns.difference_update(fields)
        if not self._columns:
            self._columns = tuple(fields or _RECORD_COLUMNS)
            self._takes_all_fields = bool(fields)
        if self._takes_all_fields and (not fields or not fields.keys() <= set(self._columns)):
            problem = f"has the new field {min(fields.keys() - set(self._columns))}" if fields else "has no fields"
            raise OutputError(f"its value {problem}; choose the columns, as in --columns @key,@value")
        headers = json.dumps(format_headers(record.headers), ensure_ascii=False) if record.headers else None
        own = (partition, record.offset, record.timestamp, key, value, headers)
        cells = dict(zip(_RECORD_COLUMNS, own, strict=True)) | fields
        text = self._line([self._null if (cell := cells.get(name)) is None else cell for name in self._columns])
        if self._start is not None:
            # A value may have a field such as @timestamp itself, as in Logstash's events.
            names = [name[1:] if name in _RECORD_COLUMNS and name not in fields else name for name in self._columns]
            text, self._start = self._start + self._line(names) + text, None
        try:
            return text.encode(errors="surrogateescape")
        except UnicodeEncodeError:
            raise OutputError("its value has an escape that is not a character; use --columns @value") from None

    def _line(self, cells: list[Any]) -> str:
        self._buffer.seek(0)
        self._buffer.truncate()
        self._writer.writerow(self._cells.row(cells))
        return self._buffer.getvalue()[:-2] + "\n"


def _fields_of(value: str | None) -> dict[str, Any]:
    """The fields of a JSON object. What is not a string keeps its JSON text, and does not count as text."""
    if value is None or not value.lstrip().startswith("{") or not is_document(value):
        return {}
    return {name: json.loads(text) if text[0] in '"n' else UserString(text) for name, text in members(value)}


class BinaryFormatter:
    """An Avro container file, or length-delimited Protobuf messages. Values lose their schema id, and keep the rest."""

    def __init__(self, kind: str, decoders: Decoders | None) -> None:
        self._kind = kind
        self._decoders = decoders
        self._container: tuple[Schema, AvroWriter] | None = None

    def __call__(self, _: int, record: Record) -> bytes:
        """See :class:`Formatter`."""
        if record.value is None:
            raise OutputError(f"its value is null, which {self._kind} files cannot hold; use --json")
        decoded = self._decoders.decode("value", record.value, record.headers) if self._decoders else None
        data = record.value if decoded is None else record.value[len(decoded.encoder.prefix) :]
        if self._kind == "Protobuf" and (decoded is None or decoded.encoder.schema.kind == "Protobuf"):
            return write_varint(len(data)) + data
        if decoded is None or decoded.encoder.schema.kind != self._kind:
            raise OutputError(f"its value has no {self._kind} schema; see --schema and --schema-registry")
        header = b""
        if self._container is None:
            self._container = decoded.encoder.schema, AvroWriter(decoded.encoder.schema)
            header = self._container[1].header
        schema, writer = self._container
        if decoded.encoder.schema is not schema and decoded.encoder.schema.avro != schema.avro:
            raise OutputError("it has another schema than the records before it, and an Avro file has only one")
        return header + writer.block(data)
