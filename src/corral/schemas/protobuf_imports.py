"""The Protobuf files that Confluent's registry has built in: a schema imports them without a reference."""

from __future__ import annotations

import importlib.util
from typing import Final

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
        "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }"
        + "".join(
            f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = {_META_EXTENSION}; }}"
            for kind, name in _OPTIONS.items()
        )
    ),
    "confluent/type/decimal.proto": (
        'syntax = "proto3"; package confluent.type;'
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
    ),
}


def google_type_folders() -> list[str]:
    """The folders with ``google/type/*.proto``, from the package googleapis-common-protos."""
    try:
        package = importlib.util.find_spec("google.type")
    except ModuleNotFoundError:
        return []
    return [] if package is None else list(package.submodule_search_locations or ())
