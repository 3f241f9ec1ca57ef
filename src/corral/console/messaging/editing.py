"""Turns the text of the message editor into bytes: with the encoding of the original record, or not at all."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, NamedTuple

from corral.console.errors import ConsoleError
from corral.console.messaging.contents import COMPRESSED
from corral.kafka.records.compression import compress
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.schemas.collection import Schemas

Header = tuple[str, bytes | None]


class Encoded(NamedTuple):
    """A key or a value, ready to be produced."""

    data: bytes | None
    schema_kind: str | None = None
    headers: Sequence[Header] = ()
    """What the record needs to name its schema."""


def plain_bytes(given: Mapping[str, Any], name: str) -> bytes | None:
    """The entry ``NAME_base64``, or else the text ``NAME``, of a request. Raises ConsoleError."""
    encoded = given.get(f"{name}_base64")
    if encoded is not None:
        try:
            return base64.b64decode(str(encoded), validate=True)
        except ValueError:
            raise ConsoleError(f"{name}: this is not base64") from None
    text = given.get(name)
    if text is not None and not isinstance(text, str):
        raise ConsoleError(f"{name} must be text")
    return None if text is None else text.encode()


def encode_part(
    given: Mapping[str, Any], part: str, schemas: Schemas, topic: str, headers: Sequence[Header]
) -> Encoded:
    """The key or value (``part``) of a request. It may ask a schema registry, and so blocks. Raises ConsoleError.

    ``PART_encoding`` is text, hex, a compression codec, schema, or auto: the topic's schema if it has one, else text.
    ``PART_original_base64`` is the record that was edited, and ``PART_schema`` names a schema that a user has given.
    """
    data, encoding = plain_bytes(given, part), given.get(f"{part}_encoding", "text")
    if data is None or encoding == "text":
        return Encoded(data)
    if encoding == "hex":
        try:
            return Encoded(bytes.fromhex(data.decode()))
        except ValueError:
            raise ConsoleError(f"nothing was written: the {part} needs two hex digits for each byte") from None
    for codec in COMPRESSED.values():
        if encoding == codec.name.lower():
            return Encoded(compress(codec, data))
    if encoding not in ("auto", "schema"):
        raise ConsoleError(f"{encoding!r} is not an encoding")
    try:
        original = plain_bytes(given, f"{part}_original")
        encoder = schemas.encoder(topic, part, given.get(f"{part}_schema"), original, headers)
        if encoder is not None:
            return Encoded(encoder.encode(data), encoder.schema.kind, encoder.headers)
    except SchemaError as error:
        raise ConsoleError(f"nothing was written: the {part} cannot be encoded with its schema: {error}") from None
    if encoding == "schema":
        raise ConsoleError(f"nothing was written: no schema is known for the {part}s of {topic}")
    return Encoded(data)
