"""Checks the records of the topic, and each version and setting that they leave."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any, Final

from corral.registry.catalog import Catalog
from corral.registry.encryption import has_encoded_metadata
from corral.registry.errors import RegistryError
from corral.registry.formats.parsing import compare
from corral.registry.offline import offline_registrar
from corral.registry.policies import LEVEL, LEVELS, MODES, require_supported
from corral.registry.records import CONTEXT_PREFIX, GLOBAL_CONTEXT
from corral.registry.takeover.findings import Finding, Kind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.kafka.records.batch import Record
    from corral.registry.catalog import StoredSchema, Version

_PARSERS: Final = 4
"""Schemas that are parsed at a time."""
_NO_NEW_VERSION: Final = "the subject takes no new version"


class Content:
    """The catalog of a topic, and the records that it leaves out."""

    def __init__(self, default_level: str) -> None:
        self.catalog = Catalog()
        self._registrar = offline_registrar(self.catalog, default_level)
        self._unserved: dict[bytes | None, list[Finding]] = {}
        """By the record's key, because a later tombstone settles the matter."""

    def apply(self, record: Record) -> None:
        """Take the next committed record."""
        before = self.catalog.skipped.copy()
        self.catalog.apply(record.key, record.value)
        if record.value is None and record.key in self._unserved:
            del self._unserved[record.key]
            return
        for reason in self.catalog.skipped - before:
            if finding := _describe_unserved(record, reason):
                earlier = [each for each in self._unserved.get(record.key, ()) if each != finding]
                self._unserved[record.key] = [*earlier, finding]

    async def check(self, advance: Callable[[int], None]) -> list[Finding]:
        """Parse each schema, also the soft-deleted ones, whose ids still work. ``advance`` counts them."""
        findings = [*(each for group in self._unserved.values() for each in group), *self._check_policies()]
        waiting = iter(self.catalog.schemas.values())
        latest = {versions[-1] for name in self.catalog.subjects if (versions := self.catalog.history(name))}

        async def work() -> None:
            for schema in waiting:
                findings.extend(await self._check_text(schema, latest))
                for version in schema.versions:
                    findings.extend(_check_contract(version, is_latest=version in latest))
                advance(1)

        await asyncio.gather(*(work() for _ in range(_PARSERS)))
        return sorted(findings, key=lambda finding: (finding.subject or "", finding.version or 0))

    async def _check_text(self, schema: StoredSchema, latest: set[Version]) -> list[Finding]:
        try:
            parsed = await self._registrar.parse(schema.definition)
            parsed.formatted("serialized")
        except RegistryError as error:
            problem = f"it is served only as text, and no new version can be compared with it: {error}"
            return [_about(version, Kind.SCHEMA, problem) for version in schema.versions]
        findings = []
        if parsed.objection:
            problem = f"it is served, but a new version with the same fault is refused: {parsed.objection}"
            findings += [_about(version, Kind.SCHEMA, problem, is_error=False) for version in schema.versions]
        compared = [each for each in schema.versions if each in latest and self._level(each.subject) != "NONE"]
        if compared:
            try:
                problems = [*map(str, await asyncio.to_thread(compare, parsed, parsed))]
            except RegistryError as error:
                problems = [str(error)]
            for problem in problems[:1]:
                text = f"{_NO_NEW_VERSION}, because this one fails a comparison with itself: {problem}"
                findings += [_about(version, Kind.SCHEMA, text) for version in compared]
        return findings

    def _level(self, subject: str) -> object:
        return self._registrar.config(subject)[LEVEL]

    def _check_policies(self) -> Iterator[Finding]:
        for subject, config in self.catalog.configs.items():
            refused = "no subject takes a new version" if subject in (None, GLOBAL_CONTEXT) else _NO_NEW_VERSION
            for name, value in config.items():
                try:
                    require_supported({name: value})
                except RegistryError:
                    yield Finding(Kind.SETTING, f"the setting {name} is not supported, so {refused}", subject)
            if config.get(LEVEL, "NONE") not in LEVELS:
                yield Finding(Kind.SETTING, f"the level {config[LEVEL]} is not supported, so {refused}", subject)
            if str(alias := config.get("alias")).removeprefix(":.:").startswith(CONTEXT_PREFIX):
                yield Finding(Kind.CONTEXT, f"it is an alias for {alias}, but contexts are not supported", subject)
        for subject, mode in self.catalog.modes.items():
            if mode not in MODES:
                yield Finding(Kind.MODE, f"the mode {mode} is not supported, and refuses all changes", subject)


def _check_contract(version: Version, *, is_latest: bool) -> Iterator[Finding]:
    schema = version.schema
    if has_encoded_metadata(schema):
        yield _about(version, Kind.ENCODED_METADATA, "clients would get its sensitive properties encrypted")
    if not schema.has_contract:
        return
    kind = Kind.RULES if "ruleSet" in (schema.contract or {}) else Kind.METADATA
    problem = f"it is served with its {kind}, but a client cannot register or look up a schema with {kind}"
    yield _about(version, kind, f"{problem}, and {_NO_NEW_VERSION}" if is_latest else problem, is_error=is_latest)


def _about(version: Version, kind: Kind, problem: str, *, is_error: bool = True) -> Finding:
    problem += " (soft-deleted)" * version.is_deleted
    return Finding(
        kind, problem, version.subject, version.number, version.schema.id, "error" if is_error else "warning"
    )


def _describe_unserved(record: Record, reason: str) -> Finding | None:
    """None for a record that only announces or empties a context. The versions in that context have their own."""
    key, value = _fields(record.key), _fields(record.value)
    keytype, subject = key.get("keytype"), key.get("subject") if isinstance(key.get("subject"), str) else None
    version, number = (each if isinstance(each, int) else None for each in (key.get("version"), value.get("id")))
    if keytype == "CONTEXT":
        return None
    if subject is not None and subject.startswith(CONTEXT_PREFIX) and subject != GLOBAL_CONTEXT:
        if record.value is None or keytype not in ("SCHEMA", "CONFIG", "MODE"):
            return None
        return Finding(Kind.CONTEXT, f"its {keytype} record is not served: {reason}", subject, version, number)
    problem = f"the {keytype or 'unknown'} record at offset {record.offset} leaves records unserved: {reason}"
    return Finding(Kind.RECORD, problem, subject, version, number)


def _fields(data: bytes | None) -> dict[str, Any]:
    try:
        fields = json.loads(data or b"")
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}
