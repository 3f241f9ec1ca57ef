"""Encodes JSON as keys and values with a schema."""

from __future__ import annotations

from typing import Any, NamedTuple

from corral.schemas.json_values import parse_json
from corral.schemas.kinds import FIRST_MESSAGE, Schema, SchemaError


class Encoder(NamedTuple):
    """A schema, and how the records name it."""

    schema: Schema
    message_path: tuple[int, ...] = FIRST_MESSAGE
    prefix: bytes = b""
    """The frame with the schema id, if it stands before the data."""
    headers: tuple[tuple[str, bytes], ...] = ()
    """Headers that the record must have, if the frame is one."""

    def encode(self, text: str | bytes) -> bytes:
        """Encode JSON text, as :func:`corral.schemas.json_values.to_json` writes it. Raises SchemaError."""
        try:
            value = parse_json(text)
        except ValueError as error:
            raise SchemaError(f"{self.schema.kind} is written as JSON, and this is not JSON: {error}") from None
        if self.schema.kind == "JSON":
            return self.prefix + (text.encode() if isinstance(text, str) else text)
        return self.encode_value(value)

    def encode_value(self, value: Any) -> bytes:
        """Encode parsed JSON, which may contain cells of CSV. Raises SchemaError."""
        return self.prefix + self.schema.encode(value, self.message_path)
