"""A record as a line of JSON: what the terminal and the console export and import.

Text that is UTF-8 is a JSON string; other bytes are base64, in a field whose name ends in ``_base64``. So every record
is read back as it was. The reader also takes what ``kcat -J`` and ``rpk topic consume`` print.
"""

from __future__ import annotations

import base64
import difflib
import json
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.system.json_text import check_document, elements, members, unquote

if TYPE_CHECKING:
    from corral.kafka.records.batch import Record

Headers = Sequence[tuple[str, bytes | None]]
"""Bytes of a name that are not UTF-8 are surrogate escapes, as in :func:`corral.kafka.records.batch.build_batch`."""

_IGNORED: Final = frozenset({"topic", "offset", "tstype", "broker"})
_KCAT_NAMES: Final = {"payload": "value", "ts": "timestamp"}
_FIELDS: Final = _IGNORED | {
    *("partition", "timestamp", "headers"),
    *(f"{part}{suffix}" for part in ("key", "value") for suffix in ("", "_base64", "_schema_id", "_message")),
}
_HEADER_FIELDS: Final = frozenset({"name", "name_base64", "key", "value", "value_base64"})
_PLAIN_FIELDS: Final = _IGNORED | {"partition", "timestamp", "headers", "key", "value"}
_decode_pairs: Final = json.JSONDecoder(object_pairs_hook=tuple).raw_decode
"""Objects become tuples of pairs, which show a repeated name. Arrays become lists."""
_dumps: Final = json.JSONEncoder(ensure_ascii=False).encode


class RecordFormatError(ValueError):
    """JSON text does not describe a record."""


class NewRecord(NamedTuple):
    """A record before it is produced. Without a timestamp or a partition, the producer chooses."""

    key: bytes | None
    value: bytes | None
    headers: Headers = ()
    timestamp: int | None = None
    partition: int | None = None


class JsonPart(NamedTuple):
    """A key or value as JSON, which a schema has decoded or is to encode."""

    name: str
    text: str
    schema_id: int | None = None
    message: str = ""
    """The name of a Protobuf message, unless it is the first of its schema."""
    headers: Headers = ()
    """Those of its record, which may name the schema instead."""


def format_record(topic: str, partition: int, record: Record, decoded: Sequence[JsonPart] = ()) -> bytes:
    """One line, with its line end. ``decoded`` parts replace those of the record."""
    texts = {part.name: part.text for part in decoded}
    line: dict[str, Any] = {
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
    }
    for name, data in (("key", record.key), ("value", record.value)):
        if name not in texts:
            line |= _format_bytes(name, data)
    if record.headers:
        line["headers"] = format_headers(record.headers)
    for part in decoded:
        if part.schema_id is not None:
            line[f"{part.name}_schema_id"] = part.schema_id
        if part.message:
            line[f"{part.name}_message"] = part.message
    text = _dumps(line)[:-1] + "".join(f', "{name}": {value}' for name, value in texts.items()) + "}\n"
    # These end a line for some readers, among them str.splitlines.
    return text.replace("\u2028", "\\u2028").replace("\u2029", "\\u2029").replace("\x85", "\\u0085").encode()


def format_headers(headers: Headers) -> dict[Any, Any] | list[dict[str, str | None]]:
    """An object, which is handier, or a list if a name is repeated or something is not UTF-8."""
    listed = [
        _format_bytes("name", name.encode(errors="surrogateescape")) | _format_bytes("value", value)
        for name, value in headers
    ]
    by_name = {header["name"]: header["value"] for header in listed if "name" in header and "value" in header}
    return by_name if len(by_name) == len(listed) else listed


def _format_bytes(name: str, data: bytes | None) -> dict[str, str | None]:
    try:
        return {name: None if data is None else data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data or b"").decode()}


def parse_plain_record(text: str) -> NewRecord | None:
    """The fast path of :func:`parse_record`, for the usual lines. None for all other text, valid or not."""
    try:
        pairs, end = _decode_pairs(text)
        if type(pairs) is not tuple or text[end:].strip(" \t\r\n"):
            return None
        fields = dict(pairs)
        if len(fields) != len(pairs) or not _PLAIN_FIELDS.issuperset(fields):
            return None
        key, value, headers = fields.get("key"), fields["value"], fields.get("headers", ())
        timestamp, partition = fields.get("timestamp"), fields.get("partition")
        if (
            type(headers) is not tuple
            or not (timestamp is None or (type(timestamp) is int and 0 <= timestamp < 1 << 63))
            or not (partition is None or (type(partition) is int and 0 <= partition < 1 << 31))
        ):
            return None
        if value is not None and type(value) is not str:
            value = dict(members(text))["value"]
        if headers:
            headers = tuple([(name.encode().decode(), content.encode()) for name, content in headers])
        return NewRecord(
            None if key is None else key.encode(),
            None if value is None else value.encode(),
            headers,
            timestamp,
            partition,
        )
    except (ValueError, KeyError, AttributeError, RecursionError):
        # AttributeError: a key or a header's value is not a string.
        return None


def parse_record(text: str, encode: Callable[[JsonPart], bytes | None] | None = None) -> NewRecord:
    """The record that a JSON object describes. Raises RecordFormatError, and what ``encode`` raises.

    ``encode`` returns None for a part without a schema. Such a key or value, if it is not a string, is stored as its
    JSON text, character for character. kcat prints bytes that are not UTF-8 as they are: decode its output with
    "surrogateescape".
    """
    try:
        check_document(text)
    except json.JSONDecodeError as error:
        raise RecordFormatError(f"{error.msg}, column {error.colno}") from None
    if not text.lstrip().startswith("{"):
        raise RecordFormatError("it is not an object")
    pairs = list(members(text))
    names, errors = dict(pairs), "strict"
    if "payload" in names:
        pairs, errors = [(_KCAT_NAMES.get(name, name), value) for name, value in pairs], "surrogateescape"
    elif "value" not in names and "value_base64" not in names:
        # It would become a tombstone, which deletes its key.
        raise RecordFormatError('it has no "value"')
    fields = _check_fields(pairs, _FIELDS)
    headers = _parse_headers(fields.get("headers", "null"), errors)

    def read(part: str) -> bytes | None:
        if (encode or f"{part}_schema_id" in fields) and fields.get(part, "null") != "null":
            schema_id = _parse_integer(fields, f"{part}_schema_id", 0, 31)
            message = fields.get(f"{part}_message", "").strip('"')
            if encode and (data := encode(JsonPart(part, fields[part], schema_id, message, headers))) is not None:
                return data
            if schema_id is not None:
                raise RecordFormatError(f"its {part} was decoded with schema {schema_id}, so it needs the registry")
        return _parse_bytes(fields, part, errors)

    return NewRecord(
        read("key"),
        read("value"),
        headers,
        _parse_integer(fields, "timestamp", -1, 63),
        _parse_integer(fields, "partition", 0, 31),
    )


def _check_fields(pairs: list[tuple[str, str]], known: frozenset[str]) -> dict[str, str]:
    fields = dict(pairs)
    if len(fields) == len(pairs) and known.issuperset(fields):
        return fields
    fields.clear()
    for name, value in pairs:
        if name not in known:
            similar = difflib.get_close_matches(name.lower(), known, 1)
            hint = f' (did you mean "{similar[0]}"?)' if similar else ""
            raise RecordFormatError(f"the field {_dumps(name)} is unknown{hint}")
        if name in fields:
            raise RecordFormatError(f'it has "{name}" twice')
        fields[name] = value
    return fields


def _parse_integer(fields: Mapping[str, str], name: str, lowest: int, bits: int) -> int | None:
    text = fields.get(name, "null")
    if text == "null":
        return None
    if len(text) > 20 or not text.removeprefix("-").isdecimal() or not lowest <= int(text) < 1 << bits:
        unit = " of milliseconds" if name == "timestamp" else ""
        raise RecordFormatError(f"{name} is not a whole number{unit} from {lowest} to {(1 << bits) - 1}: {text[:40]}")
    return int(text)


def _parse_bytes(fields: Mapping[str, str], name: str, errors: str) -> bytes | None:
    text, encoded = fields.get(name, "null"), fields.get(f"{name}_base64", "null")
    if encoded == "null":
        return _text_bytes(text, errors)
    if text != "null":
        raise RecordFormatError(f'it has both "{name}" and "{name}_base64"')
    try:
        return base64.b64decode(json.loads(encoded), validate=True)
    except (ValueError, TypeError):
        raise RecordFormatError(f"{name}_base64 is not base64") from None


def _text_bytes(text: str, errors: str) -> bytes | None:
    if text == "null":
        return None
    content = unquote(text) if text[0] == '"' else text
    try:
        return content.encode(errors=errors)
    except UnicodeEncodeError:
        raise RecordFormatError("it has text that is not UTF-8; write such bytes as base64") from None


def _parse_headers(text: str, errors: str) -> Headers:
    if text == "null":
        return ()
    pairs: list[tuple[bytes | None, bytes | None]] = []
    if text[0] == "{":
        pairs = [(_text_bytes(_dumps(name), errors), _text_bytes(value, errors)) for name, value in members(text)]
    elif text[0] == "[":
        items = list(elements(text))
        if all(item[0] == "{" for item in items):
            for item in items:
                fields = _check_fields(list(members(item)), _HEADER_FIELDS)
                name = _parse_bytes(fields, "key" if "key" in fields else "name", errors)
                pairs.append((name, _parse_bytes(fields, "value", errors)))
        elif len(items) % 2:
            raise RecordFormatError("the last header has no value")
        else:
            # kcat alternates names and values.
            flat = [_text_bytes(item, errors) for item in items]
            pairs = list(zip(flat[::2], flat[1::2], strict=True))
    else:
        raise RecordFormatError("headers is neither an object nor a list")
    headers = [(name.decode(errors="surrogateescape"), value) for name, value in pairs if name is not None]
    if len(headers) < len(pairs):
        raise RecordFormatError("a header has no name")
    return tuple(headers)
