"""The schemas that are known for one cluster: given by a person, in a folder, or from a schema registry."""

from __future__ import annotations

import hashlib
import threading
from collections import OrderedDict
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from corral.schemas.kinds import Schema, SchemaError, make_schema
from corral.schemas.protobuf_fields import from_zigzag, read_fields, read_varint
from corral.schemas.protobuf_values import View
from corral.schemas.registry import load_schema

Decoder = Callable[[bytes, str], "tuple[str, Any] | None"]
"""Gets bytes and the format that a person has chosen. Returns what they are and their value, or None if there is no
schema. Raises SchemaError."""

_GIVEN_MAX: Final = 200
_MAGIC: Final = 0
"""Data of a registry's serializers begins with this byte and the number of the schema."""
_ID_END: Final = 5
_FIRST_MESSAGE: Final = (0,)


class Schemas:
    """All schemas that are known for one cluster. It is used by several threads."""

    def __init__(self, registry: str | None = None, folder: Path | None = None, view: View = View.DISPLAY) -> None:
        """``view`` applies to Protobuf schemas of the registry."""
        self._view = view
        self.registry = registry
        self.folder = folder
        self._given: OrderedDict[str, Schema] = OrderedDict()
        self._by_id: dict[tuple[str, int], Schema | SchemaError] = {}
        self._in_folder: dict[tuple[Path, int], Schema] = {}
        self._lock = threading.Lock()
        self._compiling = threading.Lock()
        """One at a time, because each takes a processor for a while."""

    def add(self, kind: str, text: str, message: str = "") -> str:
        """Take a schema of a person. Returns its key. Raises SchemaError."""
        key = hashlib.sha256(f"{kind}\0{message}\0{text}".encode()).hexdigest()[:24]
        with self._compiling:
            schema = self._given.get(key) or make_schema(kind, text, message)
        with self._lock:
            self._given[key] = schema
            self._given.move_to_end(key)
            while len(self._given) > _GIVEN_MAX:
                self._given.popitem(last=False)
        return key

    def decoder(self, topic: str, part: str, key: str | None) -> Decoder:
        """What decodes the keys or the values (``part``) of a topic. ``key`` names a schema that a person has given."""
        given = None
        if key:
            with self._lock:
                given = self._given.get(key)
            if given is None:
                raise SchemaError("the schema is not known any more: give it again")

        def decode(data: bytes, wanted: str) -> tuple[str, Any] | None:
            if given is not None:
                return given.kind, _decode(given, data)
            if self.registry is not None and len(data) > _ID_END and data[0] == _MAGIC:
                number = int.from_bytes(data[1:_ID_END], "big")
                schema = self._find_by_id(self.registry, number)
                if isinstance(schema, Schema):
                    return f"{schema.kind}, schema {number}", _decode_after_header(schema, data)
                if wanted in ("avro", "protobuf"):
                    raise schema.with_traceback(None)
            local = self._find_in_folder(topic, part)
            if local is not None and wanted in ("auto", local.kind.lower()):
                return local.kind, _decode(local, data)
            if wanted == "protobuf":
                return "Protobuf without its schema", read_fields(data)
            if wanted == "avro":
                raise SchemaError("Avro cannot be read without its schema: give it, or name a schema registry")
            return None

        return decode

    def _find_by_id(self, registry: str, number: int) -> Schema | SchemaError:
        with self._lock:
            found = self._by_id.get((registry, number))
            if found is None:
                try:
                    found = load_schema(registry, number, self._view)
                except SchemaError as error:
                    found = error
                self._by_id[registry, number] = found
            return found

    def forget_failures(self) -> None:
        """Ask the registry again for what it did not have."""
        with self._lock:
            self._by_id = {key: found for key, found in self._by_id.items() if isinstance(found, Schema)}

    def _find_in_folder(self, topic: str, part: str) -> Schema | None:
        """``TOPIC-value.avsc``, ``TOPIC.proto`` and so on."""
        if self.folder is None:
            return None
        names = (f"{topic}-{part}", topic) if part == "value" else (f"{topic}-{part}",)
        for path in (self.folder / f"{name}{ending}" for name in names for ending in (".avsc", ".proto")):
            try:
                changed = path.stat().st_mtime_ns
            except OSError:
                continue
            with self._lock:
                if (path, changed) not in self._in_folder:
                    kind = "avro" if path.suffix == ".avsc" else "protobuf"
                    text = path.read_text("utf-8")
                    self._in_folder[path, changed] = make_schema(kind, text, imports=self.folder)
                return self._in_folder[path, changed]
        return None


def _decode(schema: Schema, data: bytes) -> Any:
    """The value of data that may or may not come from a registry's serializer. Raises SchemaError."""
    has_header = len(data) > _ID_END and data[0] == _MAGIC
    if schema.kind == "Protobuf":
        return _decode_after_header(schema, data) if has_header else schema.decode(data, _FIRST_MESSAGE)
    try:
        return schema.decode(data, _FIRST_MESSAGE)
    except SchemaError:
        if not has_header:
            raise
        return _decode_after_header(schema, data)


def _decode_after_header(schema: Schema, data: bytes) -> Any:
    if schema.kind != "Protobuf":
        return schema.decode(data[_ID_END:], _FIRST_MESSAGE)
    # The number of numbers that say which message of the file this is; 0 stands for the first one.
    count, position = read_varint(data, _ID_END)
    count = from_zigzag(count)
    if not 0 <= count < len(data):
        raise SchemaError("the data does not say which message it is")
    numbers = []
    for _ in range(count):
        number, position = read_varint(data, position)
        numbers.append(from_zigzag(number))
    return schema.decode(data[position:], tuple(numbers) or _FIRST_MESSAGE)
