"""How Confluent's serializers name the schema of a key or value.

A frame is byte 0 and a schema id, or byte 1 and a GUID; for Protobuf the path of the message follows. The frame is a
prefix of the data, or the value of the header ``__key_schema_id`` or ``__value_schema_id``.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from typing import Final

from corral.schemas.kinds import FIRST_MESSAGE, SchemaError
from corral.schemas.protobuf_fields import from_zigzag, read_varint

SchemaId = int | uuid.UUID
Headers = Sequence[tuple[str, bytes | None]]

_ID_END: Final = 5
_GUID_END: Final = 17


# Bypassed by C
def header_name(part: str) -> str:
    """The header that names the schema of "key" or "value"."""
    return f"__{part}_schema_id"


# Bypassed by C
def frame_in_headers(part: str, headers: Headers) -> bytes | None:
    """The frame of the last such header."""
    if not headers:
        return None
    name = header_name(part)
    return next((value for key, value in reversed(headers) if key == name), None)


def has_prefix(data: bytes) -> bool:
    """Whether data may begin with a schema id."""
    return len(data) >= _ID_END and data[0] == 0


def read_id(frame: bytes) -> tuple[SchemaId, int]:
    """The id or GUID, and its end. Raises SchemaError."""
    if has_prefix(frame):
        return int.from_bytes(frame[1:_ID_END], "big"), _ID_END
    if len(frame) >= _GUID_END and frame[0] == 1:
        return uuid.UUID(bytes=frame[1:_GUID_END]), _GUID_END
    raise SchemaError("the header with the schema id has an unknown format")


def read_message_path(frame: bytes, kind: str) -> tuple[tuple[int, ...], int]:
    """Which message of a Protobuf file the data is, and the end of the frame. Raises SchemaError."""
    _, position = read_id(frame)
    if kind != "Protobuf":
        return FIRST_MESSAGE, position
    count, position = read_varint(frame, position)
    count = from_zigzag(count)
    if not 0 <= count < len(frame):
        raise SchemaError("the data does not say which message it is")
    path = []
    for _ in range(count):
        index, position = read_varint(frame, position)
        path.append(from_zigzag(index))
    return tuple(path) or FIRST_MESSAGE, position


def write_frame(schema_id: SchemaId, kind: str, path: tuple[int, ...]) -> bytes:
    """The frame for a schema, and for Protobuf one of its messages."""
    frame = b"\0" + schema_id.to_bytes(4, "big") if isinstance(schema_id, int) else b"\1" + schema_id.bytes
    if kind != "Protobuf":
        return frame
    numbers = (0,) if path == FIRST_MESSAGE else (len(path), *path)
    return frame + b"".join(write_varint(number << 1) for number in numbers)


def write_varint(number: int) -> bytes:
    """An unsigned varint."""
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])
