"""Undoes the registrations of a copy that have collided with those of a running registry. This has no I/O.

A copy appends its records past the registry, so both can take the same id or version at the same moment. The registry
wins, because it has told its client the id. The copy's records have a mark, so a later command can repair them, too.
"""

from __future__ import annotations

import json
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeAlias

from corral.registry.copying.known import COPY_MARK, MALFORMED, decode_schema
from corral.registry.records import CONTEXT_PREFIX, schema_record

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.registry.copying.known import Known
    from corral.registry.records import Change

_Version: TypeAlias = tuple[str, int]
_Fields: TypeAlias = dict[str, Any]


def fingerprint(schema: Known) -> str:
    """What the mark of a record keeps of each of its references."""
    return f"{schema.id} {schema.guid}"


class Repairs:
    """Follows the records of a registry's topic."""

    def __init__(self) -> None:
        self._last: dict[_Version, _Fields] = {}
        self._displaced: dict[_Version, _Fields] = {}
        """The versions that a marked record has replaced with another schema."""

    def apply(self, key: bytes | None, value: bytes | None) -> None:
        """Take the next committed record."""
        with suppress(*MALFORMED):
            name = json.loads(key or b"")
            if name["keytype"] != "SCHEMA" or name["subject"].startswith(CONTEXT_PREFIX):
                return
            version, fields = (name["subject"], int(name["version"])), {} if value is None else json.loads(value)
            found = fingerprint(decode_schema(fields)) if fields else None
            before = self._displaced.pop(version, None) or self._last.get(version)
            if fields:
                self._last[version] = fields
            else:
                self._last.pop(version, None)
            if before and COPY_MARK in fields and fingerprint(decode_schema(before)) != found:
                self._displaced[version] = {field: each for field, each in before.items() if field != COPY_MARK}

    def find(self) -> list[Change]:
        """The records that give the registry its own schemas back. They belong into one batch."""
        after = self._last | self._displaced
        marked = {version: decode_schema(fields) for version, fields in self._last.items() if COPY_MARK in fields}
        own: defaultdict[int | None, list[_Version]] = defaultdict(list)
        for version, fields in after.items() if marked else ():
            if COPY_MARK not in fields:
                own[fields.get("id")].append(version)
        removed: set[_Version] = set()
        renewed = {*self._displaced}
        for version, ours in marked.items():
            theirs = own[ours.id]
            if theirs and all(decode_schema(after[each]).definition != ours.definition for each in theirs):
                renewed.update(theirs)
                removed |= {version} - self._displaced.keys()
        while True:
            after = {version: fields for version, fields in after.items() if version not in removed}
            candidates = marked.keys() & after.keys() - self._displaced.keys()
            if not (broken := {each for each in candidates if _has_other_references(after[each], after)}):
                break
            removed |= broken
        # Some registries serve the first schema of an id as long as any version has that id, and others the last one.
        tombstones = [schema_record(*version, None) for version in sorted(removed | renewed)]
        return [*tombstones, *(schema_record(*version, after[version]) for version in sorted(renewed))]


def _has_other_references(fields: _Fields, versions: Mapping[_Version, _Fields]) -> bool:
    found = (versions.get(reference[1:]) for reference in decode_schema(fields).definition.references)
    return bool([each and fingerprint(decode_schema(each)) for each in found] != fields[COPY_MARK])
