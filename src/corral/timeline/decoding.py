"""The fields of a message, from its bytes."""

from __future__ import annotations

import base64
import csv
import io
import json
import re
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from corral.schemas.collection import Schemas
from corral.schemas.kinds import (
    RegistryUnreachableError,
    SchemaError,
    SchemaUnavailableError,
    UnknownSchemaError,
    make_avro,
    make_protobuf,
    make_protobuf_of_descriptors,
)
from corral.schemas.protobuf_values import View
from corral.timeline.errors import SpecificationError, TimelineError

if TYPE_CHECKING:
    from corral.schemas.kinds import Schema
    from corral.timeline.specification.model import Format

Record = Mapping[str, Any]
Decoder = Callable[[bytes], list[Record]]
"""Gets the value of a message, and returns its records, mostly one.

Raises UnreadableError for a damaged message, and TimelineError if the task must not pass the message.
"""

_JSON: Final = json.JSONDecoder()
_REGISTRY_S: Final = 60.0
"""How long to wait for a schema registry that does not answer."""
_REGISTRY_PAUSE_S: Final = 1.0
_SPACE: Final = re.compile(r"[ \t\r\n]*")


class UnreadableError(Exception):
    """The message is not what the format says. The text is the reason."""


def make_decoder(format_: Format) -> Decoder:
    """What decodes messages of a format. Raises SpecificationError if its schema cannot be used."""
    options = format_.options
    if format_.kind == "json":
        return decode_json
    if format_.kind == "csv":
        return _make_csv(options)
    if format_.kind == "regex":
        return _make_regex(options)
    try:
        return _with_schema(_find_schema(format_.kind, options), options.get("skips_unknown", False))
    except SchemaError as error:
        raise SpecificationError("format", str(error)) from error


def _text(data: bytes) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise UnreadableError(f"not UTF-8: {error.reason} at byte {error.start}") from None


def decode_json(data: bytes) -> list[Record]:
    """The objects in a message: one, or several after each other."""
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


def _make_csv(options: Mapping[str, Any]) -> Decoder:
    columns, delimiter, between = options["columns"], options["delimiter"], options["list_delimiter"]
    skipped = options["skipped"]

    def decode(data: bytes) -> list[Record]:
        try:
            lines = list(csv.reader(io.StringIO(_text(data), newline=""), delimiter=delimiter, strict=True))
        except csv.Error as error:
            raise UnreadableError(f"not CSV: {error}") from None
        lines = [line for line in lines if line][skipped:]
        names = columns
        if options["has_header"] and lines:
            names = columns or lines[0]
            lines = lines[1:]
        records: list[Record] = []
        for line in lines:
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

    def decode(data: bytes) -> list[Record]:
        found = pattern.fullmatch(_text(data))
        if found is None:
            raise UnreadableError("the pattern does not match")
        return [dict(zip(names, found.groups(), strict=False))]

    return decode


Decode = Callable[[bytes], Any]


def _find_schema(kind: str, options: Mapping[str, Any]) -> Decode:
    """What decodes data with the schema that the options name. Raises SchemaError."""
    view = options.get("view", View.VALUES)
    if "registry" in options:
        return _ask_registry(options["registry"], kind, view)
    if "schemas" in options:
        return _choose_schema({int(number): make_avro(json.dumps(each)) for number, each in options["schemas"].items()})
    if "schema" in options:
        schema = make_avro(json.dumps(options["schema"]))
    elif "descriptor" in options:
        schema = make_protobuf_of_descriptors(_read_descriptors(options["descriptor"]), options["message"], view=view)
    elif kind == "avro":
        schema = make_avro(options["text"])
    else:
        schema = make_protobuf({"schema.proto": options["text"]}, options["message"], Path(options["folder"]), view)
    return lambda data: schema.decode(data, (0,))


def _ask_registry(address: str, kind: str, view: View) -> Decode:
    schemas = Schemas(registry=address, view=view)
    decoder = schemas.decoder("", "value", None)

    def decode(data: bytes) -> Any:
        limit_s = time.monotonic() + _REGISTRY_S
        while True:
            try:
                found = decoder(data, kind)
            except RegistryUnreachableError:
                if time.monotonic() > limit_s:
                    raise
                time.sleep(_REGISTRY_PAUSE_S)
                schemas.forget_failures()
            else:
                return None if found is None else found[1]

    return decode


def _choose_schema(schemas: Mapping[int, Schema]) -> Decode:
    """Data begins with a byte for the version, 1, and the number of its schema in 4 bytes."""

    def decode(data: bytes) -> Any:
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
        return path.read_bytes()
    except OSError as error:
        raise SchemaError(f"cannot read {path}: {error.strerror}") from None


def _with_schema(decode: Decode, skips_unknown: bool) -> Decoder:
    def decode_record(data: bytes) -> list[Record]:
        try:
            record = decode(data)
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
        return [record]

    return decode_record


def as_json(record: Record) -> str:
    """A record as JSON text. Bytes become Base64, and times ISO text."""
    return json.dumps(record, default=_plain, ensure_ascii=False, separators=(",", ":"))


def _plain(value: Any) -> Any:
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if hasattr(value, "isoformat"):
        return value.isoformat()
    return str(value)
