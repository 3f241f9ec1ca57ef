"""The fields of a message, from its bytes."""

from __future__ import annotations

import base64
import csv
import io
import json
import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from corral.schemas.avro_reading import AvroTime
from corral.schemas.collection import Schemas, decode_with_own_schema
from corral.schemas.encoding import Encoder
from corral.schemas.files import DESCRIPTORS_BYTES_MAX
from corral.schemas.framing import Headers, SchemaId, frame_in_headers, has_prefix, read_id
from corral.schemas.kinds import (
    FIRST_MESSAGE,
    RegistryUnreachableError,
    SchemaError,
    SchemaUnavailableError,
    UnknownSchemaError,
    make_avro,
    make_json,
    make_protobuf,
    make_protobuf_of_descriptors,
)
from corral.schemas.protobuf_values import View
from corral.system.backoff import Backoff
from corral.system.clock import REAL_CLOCK, Clock
from corral.system.input_files import read_input
from corral.timeline.avro_times import TimeForms
from corral.timeline.connect_types import describe_rows
from corral.timeline.errors import SpecificationError, TimelineError

if TYPE_CHECKING:
    from corral.schemas.kinds import Schema
    from corral.timeline.specification.model import Format, Specification

Record = Mapping[str, Any]

_JSON: Final = json.JSONDecoder()
_REGISTRY_S: Final = 60.0
"""How long to wait for a schema registry that does not answer."""
_REGISTRY_PAUSE_S: Final = 1.0
_DELIMITERS: Final = ";\t|,"
_SPACE: Final = re.compile(r"[ \t\r\n]*")


class Decoder(Protocol):
    """Decodes the value of a message, or with ``part`` its "key". The headers may have the schema id."""

    def __call__(self, data: bytes, headers: Headers = (), part: str = "value", /) -> list[Record]:
        """The records, mostly one.

        Raises UnreadableError for a damaged message, and TimelineError if the task must not pass the message.
        """


class UnreadableError(Exception):
    """The message is not what the format says. The text is the reason."""


def make_decoder(format_: Format, specification: Specification | None = None, clock: Clock = REAL_CLOCK) -> Decoder:
    """What decodes messages of a format. Raises SpecificationError if its schema cannot be used.

    ``specification`` is the one that uses the values.
    """
    options = format_.options
    if format_.kind == "json" and "registry" not in options:
        return decode_json
    if format_.kind == "csv":
        return _make_csv(options)
    if format_.kind == "regex":
        return _make_regex(options)
    times = None if specification is None else TimeForms(specification)
    try:
        return _with_schema(_find_schema(format_.kind, options, clock), times, options.get("skips_unknown", False))
    except SchemaError as error:
        raise SpecificationError("format", str(error)) from error


def uses_headers(format_: Format) -> bool:
    """Whether the decoder of a format needs the headers of a message."""
    return format_.kind in ("avro", "protobuf") or "registry" in format_.options


def _text(data: bytes) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise UnreadableError(f"not UTF-8: {error.reason} at byte {error.start}") from None


def decode_json(data: bytes, _headers: Headers = (), _part: str = "value", /) -> list[Record]:
    """The objects in a message: one, or several after each other. A schema id may come first."""
    if not has_prefix(data):
        return _decode_objects(data)
    schema_id, start = read_id(data)
    try:
        return _decode_objects(data[start:])
    except UnreadableError as error:
        raise UnreadableError(
            f"{error}; it begins with the schema id {schema_id}, so the format may need a registry"
        ) from None


def _decode_objects(data: bytes) -> list[Record]:
    text = _text(data)
    records: list[Record] = []
    position = _end_of_space(text, 0)
    while position < len(text) or not records:
        try:
            value, position = _JSON.raw_decode(text, position)
        except ValueError as error:
            raise UnreadableError(f"not JSON: {error}") from None
        except RecursionError:
            raise UnreadableError("not JSON that can be read: it is nested too deeply") from None
        if not isinstance(value, dict):
            raise UnreadableError(f"a JSON object is needed, not {json.dumps(value)[:50]}")
        records.append(value)
        position = _end_of_space(text, position)
    return records


def _end_of_space(text: str, position: int) -> int:
    found = _SPACE.match(text, position)
    return position if found is None else found.end()


def _check_delimiter(line: str, delimiter: str, columns: int) -> None:
    """Raise UnreadableError if a line that does not fit has all columns with another delimiter."""
    for other in _DELIMITERS:
        if other != delimiter and 0 < line.count(other) == columns - 1:
            found, expected = json.dumps(other), json.dumps(delimiter)
            raise UnreadableError(f"the values are separated by {found}, not by {expected}: set delimiter = {found}")


def _make_csv(options: Mapping[str, Any]) -> Decoder:
    columns, delimiter, between = options["columns"], options["delimiter"], options["list_delimiter"]
    skipped = options["skipped"]

    def decode(data: bytes, _headers: Headers = (), _part: str = "value", /) -> list[Record]:
        try:
            lines = list(csv.reader(io.StringIO(_text(data), newline=""), delimiter=delimiter, strict=True))
        except csv.Error as error:
            _check_delimiter(_text(data), delimiter, len(columns or ()))
            raise UnreadableError(f"not CSV: {error}") from None
        lines = [line for line in lines if line][skipped:]
        names = columns
        if options["has_header"] and lines:
            names = columns or lines[0]
            lines = lines[1:]
        records: list[Record] = []
        for line in lines:
            if len(line) < len(names) and any(other in line[0] for other in _DELIMITERS):
                _check_delimiter(delimiter.join(line), delimiter, len(names))
            if any(line[len(names) :]):
                raise UnreadableError(f"{len(line)} values for {len(names)} columns")
            # As in Druid, nothing between two delimiters is null.
            records.append(
                {
                    name: value.split(between) if between and between in value else value or None
                    for name, value in zip(names, line, strict=False)
                }
            )
        return records

    return decode


def _make_regex(options: Mapping[str, Any]) -> Decoder:
    pattern = re.compile(options["pattern"])
    names = options["columns"] or [f"column_{number + 1}" for number in range(pattern.groups)]

    def decode(data: bytes, _headers: Headers = (), _part: str = "value", /) -> list[Record]:
        found = pattern.fullmatch(_text(data))
        if found is None:
            raise UnreadableError("the pattern does not match")
        return [dict(zip(names, found.groups(), strict=False))]

    return decode


Decode = Callable[[bytes, Headers, str], Any]


def _find_schema(kind: str, options: Mapping[str, Any], clock: Clock) -> Decode:
    """What decodes data with the schema that the options name. Raises SchemaError."""
    view = options.get("view", View.VALUES)
    if "registry" in options:
        return _ask_registry(options["registry"], kind, view, clock, options.get("connect_types", False))
    if "schemas" in options:
        return _choose_schema(
            {int(number): make_avro(json.dumps(each), view=view) for number, each in options["schemas"].items()}
        )
    if "schema" in options:
        schema = make_avro(json.dumps(options["schema"]), view=view)
    elif "descriptor" in options:
        schema = make_protobuf_of_descriptors(_read_descriptors(options["descriptor"]), options["message"], view=view)
    elif kind == "avro":
        schema = make_avro(options["text"], view=view)
    else:
        schema = make_protobuf({"schema.proto": options["text"]}, options["message"], Path(options["folder"]), view)
    own = Encoder(schema)
    return lambda data, headers, part: decode_with_own_schema(own, part, data, frame_in_headers(part, headers)).value


def _ask_registry(address: str, kind: str, view: View, clock: Clock, has_connect_types: bool) -> Decode:
    schemas = Schemas(registry=address, view=view)
    connect_schemas: dict[SchemaId | None, dict[str, Any]] = {}

    def decode(data: bytes, headers: Headers, part: str) -> Any:
        backoff = None
        while True:
            try:
                decoded = schemas.decode("", part, data, headers, wanted=kind)
                break
            except RegistryUnreachableError:
                backoff = backoff or Backoff(
                    _REGISTRY_PAUSE_S / 8, _REGISTRY_PAUSE_S, timeout_s=_REGISTRY_S, clock=clock.monotonic_s
                )
                if backoff.expired:
                    raise
                clock.sleep(backoff.next())
                schemas.forget_failures()
        if decoded is not None and has_connect_types and part == "value" and isinstance(decoded.value, dict):
            if decoded.schema_id not in connect_schemas:
                connect_schemas[decoded.schema_id] = describe_rows(decoded.encoder.schema.avro)
            # That is the form of a JSON record with its schema.
            return {"schema": connect_schemas[decoded.schema_id], "payload": decoded.value}
        if decoded is not None:
            return decoded.value
        if kind == "json":
            return make_json().decode(data, FIRST_MESSAGE)
        raise SchemaError("it has no schema id, neither at its beginning nor in a header")

    return decode


def _choose_schema(schemas: Mapping[int, Schema]) -> Decode:
    """Data begins with a byte for the version, 1, and the number of its schema in 4 bytes."""

    def decode(data: bytes, _headers: Headers, _part: str) -> Any:
        number = int.from_bytes(data[1:5], "big")
        if data[:1] != b"\x01" or len(data) < 5:
            raise SchemaError("the data does not begin with the number of a schema")
        if number not in schemas:
            raise UnknownSchemaError(f"the specification has no schema {number}")
        return schemas[number].decode(data[5:], (0,))

    return decode


def _read_descriptors(place: str) -> bytes:
    path = Path(place.removeprefix("file://"))
    try:
        return read_input(path, DESCRIPTORS_BYTES_MAX)
    except OSError as error:
        raise SchemaError(f"cannot read {path}: {error.strerror}") from None


def _with_schema(decode: Decode, times: TimeForms | None, skips_unknown: bool) -> Decoder:
    def decode_record(data: bytes, headers: Headers = (), part: str = "value", /) -> list[Record]:
        try:
            record = decode(data, headers, part)
        except UnknownSchemaError as error:
            if skips_unknown:
                raise UnreadableError(str(error)) from None
            advice = "if such records are damaged, set skip_unknown_schemas = true in the format"
            raise TimelineError(f"{error}. Check where the schemas come from; {advice}") from None
        except SchemaUnavailableError as error:
            raise TimelineError(str(error)) from None
        except SchemaError as error:
            raise UnreadableError(str(error)) from None
        if not isinstance(record, dict):
            raise UnreadableError("the schema is not that of a record with fields")
        if times is not None:
            times.apply(record)
        return [record]

    return decode_record


def as_json(record: Record) -> str:
    """A record as JSON text. Bytes become Base64, and decimals text."""
    return _ENCODER.encode(record)


def _plain(value: Any) -> Any:
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if isinstance(value, AvroTime):
        time = value.number if value.is_number else value.value
        return time if isinstance(time, int) else time.isoformat()
    return f"{value:f}" if isinstance(value, Decimal) else str(value)


_ENCODER: Final = json.JSONEncoder(default=_plain, ensure_ascii=False, separators=(",", ":"))
