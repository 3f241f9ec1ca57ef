"""What the bytes of keys, values and headers mean."""

from __future__ import annotations

import base64
import contextlib
import re
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import cramjam

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.compression import Codec, decompress
from corral.schemas.json_values import parse_json, to_json
from corral.schemas.kinds import SchemaError
from corral.system.json_text import lay_out, unescape

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.schemas.collection import Decoder

FORMATS: Final = ("auto", "text", "json", "number", "hex", "base64", "avro", "protobuf")
EXPANDED_BYTES_MAX: Final = 16 << 20
COMPRESSED: Final = {b"\x1f\x8b": Codec.GZIP, b"\x28\xb5\x2f\xfd": Codec.ZSTD, b"\x04\x22\x4d\x18": Codec.LZ4}
_NOT_TEXT: Final = re.compile(r"[\x00-\x08\x0e-\x1a\x1c-\x1f\x7f\ufffd]")
"""Control characters and undecodable bytes. Escape is text, because it begins the colour codes in logs."""
_NOT_TEXT_SHARE: Final = 0.15
_PICTURES: Final = {code: 0x2400 + code for code in range(32) if chr(code) not in "\t\n\r"} | {0x7F: 0x2421}
_SCHEMA_ID_BYTES: Final = 5
_NUMBER_BYTES: Final = (1, 2, 4, 8)


class Contents:
    """Bytes, and what they are read as. Nothing is decoded before it is asked for."""

    def __init__(
        self,
        data: bytes | None,
        wanted: str = "auto",
        decoder: Decoder | None = None,
        headers: Sequence[tuple[str, bytes | None]] = (),
    ) -> None:
        """``decoder`` knows the schema of the bytes, if they have one. The record's ``headers`` may have its id."""
        self.data = data
        self._wanted = wanted
        self._decoder = decoder
        self._headers = headers
        self._has_schema = False

    @cached_property
    def _read(self) -> tuple[str, str, Any]:
        """The name of the format, the text, and the value if the format has any."""
        try:
            return self._decode()
        except (SchemaError, ProtocolError, ValueError) as error:
            return f"not {self._wanted}: {error}", _as_text(self.data or b"")[1], None

    def _decode(self) -> tuple[str, str, Any]:
        data = self.data
        if data is None:
            return "null", "", None
        # A Protobuf message with only default values has no bytes, and its schema id can be in a header.
        if not data and not self._has_id_in_header():
            return "empty", "", ""
        match self._wanted:
            case "hex":
                return "hex", data.hex(" "), None
            case "base64":
                return "base64", base64.b64encode(data).decode(), None
            case "number":
                if len(data) not in _NUMBER_BYTES:
                    raise ValueError("a number has 1, 2, 4 or 8 bytes")
                number = int.from_bytes(data, "big", signed=True)
                return "number", str(number), number
            case "text":
                return "text", data.decode("utf-8", "replace"), None
            case "json":
                return "JSON", data.decode(), parse_json(data.decode())
        decoded = None if self._decoder is None else self._decoder(data, self._wanted, self._headers)
        if decoded is None:
            return _guess(data)
        name, value = decoded
        if name.startswith("JSON"):
            # JSON Schema only describes the text after the schema id, which has the original digits.
            text = data[_SCHEMA_ID_BYTES if data[0] == 0 else 0 :].decode()
        else:
            text = to_json(value)
        self._has_schema = name.partition(",")[0] in ("Avro", "Protobuf", "JSON")
        return name, text, value

    def _has_id_in_header(self) -> bool:
        if self._decoder is None or not any(name.endswith("_schema_id") for name, _ in self._headers):
            return False
        return self._decoder(b"", "auto", self._headers) is not None

    def editable(self) -> tuple[str, str]:
        """An encoding, and the text that it turns into these contents again. See :func:`editing.encode_part`."""
        data = self.data or b""
        name, text, _ = self._read
        if self._has_schema:
            return "schema", text if name.startswith("JSON") else self.lines
        encoding, plain = _expand(data) or ("text", data)
        kind, text = _as_text(plain)
        return (encoding, text) if kind == "text" else ("hex", data.hex(" "))

    @property
    def format(self) -> str:
        """For people."""
        return self._read[0]

    @property
    def text(self) -> str:
        """With symbols in place of control characters."""
        return self._read[1].translate(_PICTURES)

    def matches(self, test: Callable[[str], bool]) -> bool:
        """Whether a test holds for the decoded text or for the bytes, which may have text within binary data."""
        text = self._read[1]
        if test(text):
            return True
        raw = (self.data or b"").decode("utf-8", "replace")
        return raw != text and test(raw)

    @property
    def lines(self) -> str:
        """The text; what has a structure is spread over lines."""
        _, text, value = self._read
        return lay_out(text) if isinstance(value, (dict, list)) else self.text

    @property
    def value(self) -> Any:
        """The decoded value, for example an object of JSON; text if there is no structure."""
        _, text, value = self._read
        return text if value is None and self.data is not None else value


def _expand(data: bytes) -> tuple[str, bytes] | None:
    """The codec's name and the decompressed data; None if it is not compressed."""
    for magic, codec in COMPRESSED.items():
        if data.startswith(magic):
            with contextlib.suppress(ProtocolError, cramjam.DecompressionError):
                return codec.name.lower(), decompress(codec, data, EXPANDED_BYTES_MAX)
    return None


def _guess(data: bytes) -> tuple[str, str, Any]:
    if (expanded := _expand(data)) is None:
        return _guess_plain(data)
    name, text, value = _guess_plain(expanded[1])
    return f"{expanded[0]}, {name}", text, value


def _guess_plain(data: bytes) -> tuple[str, str, Any]:
    name, text = _as_text(data)
    if name == "text" and text.lstrip()[:1] in ("{", "["):
        with contextlib.suppress(ValueError):
            value = parse_json(text)
            return "JSON", unescape(text), value
    return name, text, None


def _as_text(data: bytes) -> tuple[str, str]:
    """``text`` or ``mostly text`` with the text, or ``binary`` with the bytes in hex."""
    text = data.decode("utf-8", "replace")
    # The replacement character itself is text.
    odd = _NOT_TEXT.subn("", text)[1] - data.count("\ufffd".encode())
    if odd > len(text) * _NOT_TEXT_SHARE:
        return "binary", data.hex(" ")
    return "mostly text" if odd else "text", text
