"""The files that a Protobuf schema imports: the user's own, and those that Confluent's registry has built in."""

from __future__ import annotations

import base64
import importlib.util
import json
import re
from typing import TYPE_CHECKING, Final

from corral.system.input_files import read_input

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

_META_EXTENSION: Final = 1088
_OPTIONS: Final = {
    "File": "file",
    "Message": "message",
    "Field": "field",
    "Enum": "enum",
    "EnumValue": "enum_value",
}
CONFLUENT_FILES: Final = {
    "confluent/meta.proto": (
        'syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";'
        "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3;"
        " repeated Rule rules = 4; }"
        "message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"
        + "".join(
            f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = {_META_EXTENSION}; }}"
            for kind, name in _OPTIONS.items()
        )
    ),
    "confluent/type/decimal.proto": (
        'syntax = "proto3"; package confluent.type;'
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
    ),
    "confluent/type/variant.proto": (
        'syntax = "proto3"; package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }'
    ),
}
_BUILT_IN: Final = ("google/protobuf/", "google/type/", *CONFLUENT_FILES)
"""A schema imports these without a reference."""
_IMPORT: Final = re.compile(
    r"""\bimport\s*(?:public\s*|weak\s*)?["']([^"']+)["']|//.*|/\*[\s\S]*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'"""
)
"""Comments and strings match too, so that nothing inside them is taken for an import."""
_MAP_ENTRY: Final = re.compile(r"^ *option map_entry = true;$", re.MULTILINE)
_MAP_ENTRY_MARK: Final = "corral_map_entry"
_META_OPTION: Final = re.compile(r"\(\.?confluent\.\w+_meta\)")
_RELATIVE_META: Final = re.compile(
    r"""\((confluent\.\w+_meta)\)|//.*|/\*[\s\S]*?(?:\*/|\Z)|"(?:\\.|[^"\\])*+"?|'(?:\\.|[^'\\])*+'?"""
)
"""Comments and strings match too, even unclosed ones, which keeps the search linear."""


def for_protoc(text: str) -> str:
    """Rewrite what Confluent's programs print and protoc refuses: explicit map entries, and its own options."""
    # In a package such as io.confluent.examples, protoc would look for the option in io.confluent.
    text = _RELATIVE_META.sub(lambda match: f"(.{match[1]})" if match[1] else match[0], text)
    if _META_OPTION.search(text) and "confluent/meta.proto" not in text:
        text += '\nimport "confluent/meta.proto";'
    return _MAP_ENTRY.sub(f'reserved "{_MAP_ENTRY_MARK}";', text)


def has_map_entries(text: str) -> bool:
    """Whether a text declares the entries of its maps as messages, as Confluent's Java serializer does."""
    return _MAP_ENTRY.search(text) is not None


def restore_map_entries(compiled: bytes) -> bytes:
    """Undo :func:`for_protoc` in a descriptor set."""
    if _MAP_ENTRY_MARK.encode() not in compiled:
        return compiled
    from google.protobuf import descriptor_pb2

    described = descriptor_pb2.FileDescriptorSet.FromString(compiled)
    messages = [message for file in described.file for message in file.message_type]
    while messages:
        message = messages.pop()
        messages += message.nested_type
        if _MAP_ENTRY_MARK in message.reserved_name:
            message.reserved_name.remove(_MAP_ENTRY_MARK)
            message.options.map_entry = True
    return bytes(described.SerializeToString())


def own_imports(text: str) -> list[str]:
    """The names that a file imports, without the built-in ones."""
    return [name for name in _IMPORT.findall(text) if name and not name.startswith(_BUILT_IN)]


def read_imports(text: str, folders: Sequence[Path]) -> dict[str, str]:
    """The texts of all direct and indirect imports, each after its own. Raises OSError and UnicodeDecodeError.

    The compiler reports what is missing, and cycles.
    """
    texts: dict[str, str] = {}
    visited: set[str] = set()

    def visit(importer: str) -> None:
        for name in own_imports(importer):
            path = next((folder / name for folder in folders if (folder / name).is_file()), None)
            if path is not None and name not in visited:
                visited.add(name)
                data = read_input(path)
                visit(source := data.decode(json.detect_encoding(data)))
                texts[name] = source

    visit(text)
    return texts


def google_type_folders() -> list[str]:
    """The folders with ``google/type/*.proto``, from the package googleapis-common-protos."""
    try:
        package = importlib.util.find_spec("google.type")
    except ModuleNotFoundError:
        return []
    return [] if package is None else list(package.submodule_search_locations or ())


def split_serialized(files: Mapping[str, str]) -> tuple[bytes, dict[str, str]]:
    """A descriptor set of the files that are a descriptor in Base64, and the other files.

    Confluent's Python client registers that form, and not every registry turns it into source text.
    """
    from google.protobuf import descriptor_pb2
    from google.protobuf.message import DecodeError

    described, sources = descriptor_pb2.FileDescriptorSet(), {}
    for name, text in files.items():
        try:
            file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
        except (ValueError, DecodeError):
            sources[name] = text
        else:
            file.name = name
            described.file.append(file)
    return described.SerializeToString(), sources
