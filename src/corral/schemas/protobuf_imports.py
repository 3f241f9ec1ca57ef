"""The files that a Protobuf schema imports: the user's own, and those that Confluent's registry has built in."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from corral.schemas.protobuf_parser import list_imports
from corral.system.input_files import read_input

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

CONFLUENT_META: Final = "confluent/meta.proto"
META_EXTENSION: Final = 1088
META_OPTIONS: Final = {
    "File": "file",
    "Message": "message",
    "Field": "field",
    "Enum": "enum",
    "EnumValue": "enum_value",
}
CONFLUENT_FILES: Final = {
    CONFLUENT_META: (
        'syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";'
        "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3;"
        " repeated Rule rules = 4; }"
        "message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"
        + "".join(
            f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = {META_EXTENSION}; }}"
            for kind, name in META_OPTIONS.items()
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
_GOOGLE_NAMES: Final = {
    "protobuf": "any api descriptor duration empty field_mask source_context struct timestamp type wrappers"
    " compiler/plugin",
    "type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money"
    " month phone_number postal_address quaternion timeofday",
}
GOOGLE_FILES: Final = tuple(
    f"google/{folder}/{name}.proto" for folder, names in _GOOGLE_NAMES.items() for name in names.split()
)
"""The packages protobuf and googleapis-common-protos have their descriptors."""
_BUILT_IN: Final = ("google/protobuf/", "google/type/", *CONFLUENT_FILES)
"""A schema imports these without a reference."""


def own_imports(text: str, built_in: tuple[str, ...] = _BUILT_IN) -> list[str]:
    """The names that a file imports, without the built-in ones."""
    return [name for name in list_imports(text) if name and not name.startswith(built_in)]


def read_imports(text: str, folders: Sequence[Path], *, is_for_registry: bool = True) -> dict[str, str]:
    """The texts of all direct and indirect imports, each after its own. Raises OSError and UnicodeDecodeError.

    Where no registry gets them, copies of Google's files count too, and comments may have any encoding.
    The linker reports missing types, and cycles.
    """
    texts: dict[str, str] = {}
    visited: set[str] = set()
    built_in, errors = (_BUILT_IN, "strict") if is_for_registry else (tuple(CONFLUENT_FILES), "replace")

    def visit(importer: str) -> None:
        for name in own_imports(importer, built_in):
            path = next((folder / name for folder in folders if (folder / name).is_file()), None)
            if path is not None and name not in visited:
                visited.add(name)
                data = read_input(path)
                visit(source := data.decode(json.detect_encoding(data), errors))
                texts[name] = source

    visit(text)
    return texts
