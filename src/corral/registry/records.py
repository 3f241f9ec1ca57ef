"""The records of the topic ``_schemas``, in Confluent's format.

Compaction compares the bytes of keys, so their fields keep Confluent's order, without spaces.
"""

from __future__ import annotations

import base64
import hashlib
import json
import uuid
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Mapping

AVRO: Final = "AVRO"
PROTOBUF: Final = "PROTOBUF"
CANONICAL_MARK: Final = "canonical"
"""A field of records whose Protobuf text has Confluent's layout, which earlier versions did not use. Others skip it."""
CONTEXT_PREFIX: Final = ":."
GLOBAL_CONTEXT: Final = ":.__GLOBAL:"
"""Its settings apply to a context that has none, also to the default one."""
CONTRACT_FIELDS: Final = ("metadata", "ruleSet")
"""The parts of Confluent's data contracts. Those of a topic that was taken over are served, but none can be added."""

Change: TypeAlias = tuple[bytes, bytes | None]
"""A key and its value."""


class Reference(NamedTuple):
    """A version that a schema imports under a name."""

    name: str
    subject: str
    version: int


class Definition(NamedTuple):
    """What an id stands for."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """The fields in records and responses."""
        fields: dict[str, Any] = {} if self.type == AVRO else {"schemaType": self.type}
        if self.references:
            fields["references"] = [reference._asdict() for reference in self.references]
        fields["schema"] = self.text
        return fields


def guid_of(text: bytes, references: tuple[Reference, ...], suffix: bytes = b"") -> bytes:
    """Confluent's GUID is an MD5 sum of the content, so it is the same in every registry."""
    digest = hashlib.md5(text, usedforsecurity=False)
    for name, subject, version in references:
        digest.update(f"{name}{subject}".encode() + version.to_bytes(4, signed=True))
    digest.update(suffix)
    return digest.digest()


def stored_guid(value: Mapping[str, Any], text: bytes, references: tuple[Reference, ...]) -> bytes | None:
    """The GUID of a SCHEMA record. None if it has rules and does not name its GUID."""
    if value.get("guid"):
        return uuid.UUID(value["guid"]).bytes
    if value.get("md5"):
        return uuid.UUID(bytes=base64.b64decode(value["md5"])).bytes
    if value.get("ruleSet") is not None:
        return None
    if (metadata := value.get("metadata")) is None:
        return guid_of(text, references)
    words = [path + "".join(sorted(tags)) for path, tags in sorted((metadata.get("tags") or {}).items())]
    words += map("".join, sorted((metadata.get("properties") or {}).items()))
    return guid_of(text, references, "".join(["\1", *words, *sorted(metadata.get("sensitive") or ())]).encode())


def key_fields(keytype: str, subject: str | None, version: int | None = None) -> dict[str, Any]:
    """A key as this registry writes it."""
    if keytype == "SCHEMA":
        return {"keytype": keytype, "subject": subject, "version": version, "magic": 1}
    return {"keytype": keytype, "subject": subject, "magic": 0}


def schema_record(subject: str, version: int, fields: Mapping[str, Any] | None) -> Change:
    """Without ``fields`` it deletes the version permanently."""
    name = {"subject": subject, "version": version}
    return _encode(key_fields("SCHEMA", subject, version)), None if fields is None else _encode({**name, **fields})


def subject_record(keytype: str, subject: str | None, fields: Mapping[str, Any] | None) -> Change:
    """A CONFIG, MODE or DELETE_SUBJECT record. The subject None has the global settings."""
    key = _encode(key_fields(keytype, subject))
    return key, None if fields is None else _encode({"subject": subject, **fields} if subject else fields)


def max_id_record(max_id: int) -> Change:
    """Keeps the highest id when compaction has removed its schema.

    Other registries skip a NOOP. The fields of this key have another order, so that their NOOPs do not replace it.
    """
    return _encode({"magic": 0, "keytype": "NOOP"}), _encode({"maxId": max_id})


def _encode(fields: Mapping[str, Any]) -> bytes:
    return json.dumps(fields, separators=(",", ":"), ensure_ascii=False).encode()
