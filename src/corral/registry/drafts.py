"""Checks a schema file and its changed imports against any registry, without registering anything.

A reference names a registered version, so no registry can check a file whose import has changed. Such a file is
compared here, by the rules of Corral's registry, with the versions and the level that the other registry has.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.registry.catalog import Catalog
from corral.registry.errors import RegistryError
from corral.registry.formats.parsing import require_libraries
from corral.registry.offline import offline_registrar
from corral.registry.policies import LEVEL
from corral.registry.records import AVRO, Definition, Reference, schema_record, subject_record
from corral.registry.registrar import Submission
from corral.schemas import registry as client
from corral.schemas.kinds import SchemaError, UnknownSchemaError

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

_SETTINGS: Final = (LEVEL, "compatibilityPolicy", "normalize")
_UNREGISTERED: Final = "\0"
"""Begins the subject of a changed import. No real subject can contain it."""
_VERSIONS_MAX: Final = 100_000


class Verdict(NamedTuple):
    """The result for a file that would become a new version."""

    subject: str
    is_import: bool
    problems: list[str]
    """Why the subject would refuse the file."""


def check_draft(registry: str, subject: str, draft: client.Draft) -> Iterator[Verdict]:
    """Check each import that a registration would add, and last the file itself. Raises SchemaError, ConfigError."""
    references = {reference["name"]: reference for reference in draft.references}
    changed: dict[str, dict[str, Any]] = {}

    def problems_of(name: str, body: dict[str, Any]) -> list[str]:
        if _needs_changed(body):
            return _Mirror(registry, changed).check(name, body, draft.normalize)
        return client.check_compatibility(registry, name, body, draft.normalize)

    for name in draft.imports:
        if name in references:
            continue
        body = draft.body(references, name)
        if (version := _find_version(registry, name, body, draft.normalize)) is not None:
            references[name] = {"name": name, "subject": name, "version": version}
            continue
        try:
            problems = problems_of(name, body)
        except UnknownSchemaError:
            # Some registries check nothing for a subject that does not exist.
            problems = []
        except SchemaError as error:
            raise SchemaError(f"the import {name}: {error}") from None
        yield Verdict(name, True, problems)
        changed[_UNREGISTERED + name] = body
        references[name] = {"name": name, "subject": _UNREGISTERED + name, "version": 1}
    yield Verdict(subject, False, problems_of(subject, draft.body(references)))


def _needs_changed(body: Mapping[str, Any]) -> bool:
    return any(row["subject"].startswith(_UNREGISTERED) for row in body.get("references", ()))


def _find_version(registry: str, subject: str, body: dict[str, Any], normalize: bool) -> Any:
    try:
        return None if _needs_changed(body) else client.look_up(registry, subject, body, normalize).get("version")
    except UnknownSchemaError:
        return None
    except SchemaError as error:
        raise SchemaError(f"the import {subject}: {error}") from None


class _Mirror:
    """A catalog with those versions of a registry that one check needs."""

    def __init__(self, registry: str, changed: Mapping[str, dict[str, Any]]) -> None:
        require_libraries()
        self._registry = registry
        self._changed = changed
        self._catalog = Catalog()

    def check(self, subject: str, body: dict[str, Any], normalize: bool) -> list[str]:
        """Why the subject would refuse the schema of a request body. Raises SchemaError."""
        config = client.read_policy(self._registry, "config", subject)
        if not isinstance(level := config.get(LEVEL), str):
            raise SchemaError(f"the schema registry does not tell the compatibility level of {subject}")
        self._catalog.apply(*subject_record("CONFIG", subject, {name: config.get(name) for name in _SETTINGS}))
        try:
            numbers = [] if level == "NONE" else sorted(client.list_versions(self._registry, subject))
        except UnknownSchemaError:
            numbers = []
        numbers = numbers if level.endswith("TRANSITIVE") else numbers[-1:]
        try:
            definition = _definition(body)
            self._load([*(each[1:] for each in definition.references), *((subject, each) for each in numbers)])
            versions = [self._catalog.version(subject, number) for number in numbers]
            registrar = offline_registrar(self._catalog, level)
            return asyncio.run(registrar.check(Submission(subject, definition, normalize), versions))
        except RegistryError as error:
            raise SchemaError(str(error)) from None

    def _load(self, waiting: list[tuple[str, int]]) -> None:
        """Add versions, and all that they refer to."""
        seen = set()
        while waiting:
            if (version := waiting.pop()) in seen:
                continue
            seen.add(version)
            if len(seen) > _VERSIONS_MAX:
                raise SchemaError(f"the check needs more than {_VERSIONS_MAX} versions")
            definition = _definition(self._changed.get(version[0]) or client.read_referenced(self._registry, *version))
            self._catalog.apply(*schema_record(*version, {"id": len(seen), **definition.to_json()}))
            waiting += (reference[1:] for reference in definition.references)


def _definition(fields: Mapping[str, Any]) -> Definition:
    try:
        rows = fields.get("references") or ()
        references = tuple(Reference(str(row["name"]), str(row["subject"]), int(row["version"])) for row in rows)
        return Definition(str(fields.get("schemaType") or AVRO), str(fields["schema"]), references)
    except (KeyError, TypeError, ValueError):
        raise SchemaError("the schema registry has sent something other than a schema") from None
