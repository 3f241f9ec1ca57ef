"""Finds, checks and registers the schemas that clients send."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.registry.errors import Code, RegistryError, unsupported
from corral.registry.formats.base import NESTING_MAX, Source
from corral.registry.formats.parsing import compare, is_stored_as, load, parse
from corral.registry.policies import IMPORT, LEVEL, LEVELS, config_of, mode_of, require_supported, require_writable
from corral.registry.records import CANONICAL_MARK, PROTOBUF, Definition, schema_record

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from corral.registry.catalog import Catalog, StoredSchema, Version
    from corral.registry.formats.base import Parsed
    from corral.registry.records import Change, Reference
    from corral.registry.store import Store

ID_MAX: Final = 2**31 - 1
_IMPORTS_MAX: Final = 500
_IMPORTS_LENGTH_MAX: Final = 8 << 20


class Submission(NamedTuple):
    """A schema as a client has sent it."""

    subject: str
    definition: Definition
    normalize: bool = False
    id: int | None = None
    version: int | None = None


class _Candidate(NamedTuple):
    definition: Definition
    """As it would be stored."""
    parsed: Parsed
    normalize: bool
    results: dict[object, Any]
    """What this request has found out about stored schemas, so that it need not be done again under the lock."""


class _IncomparableError(RegistryError):
    """A stored schema cannot be parsed."""


class Registrar:
    """Methods raise RegistryError."""

    def __init__(self, store: Store, default_level: str, offload: Callable[..., Awaitable[Any]]) -> None:
        """``offload`` calls a function with arguments outside the event loop, as ``asyncio.to_thread`` does."""
        self._store = store
        self._default_level = default_level
        self._offload = offload

    @property
    def _catalog(self) -> Catalog:
        return self._store.catalog

    def config(self, subject: str | None) -> dict[str, Any]:
        """The settings that apply."""
        return config_of(self._catalog, subject, self._default_level)

    async def parse(self, definition: Definition) -> Parsed:
        """Parse a schema together with all that it imports."""
        source = Source(definition.type, definition.text, self._imports(definition))
        parsed: Parsed = await self._offload(parse, source)
        return parsed

    async def look_up(self, submission: Submission, *, deleted: bool) -> Version:
        """The version of the subject that has this schema."""
        versions = self._catalog.versions(submission.subject, deleted=deleted)
        if version := self._find_verbatim(submission) or await self._find(await self._prepare(submission), versions):
            return version
        raise RegistryError(Code.NO_SCHEMA, "Schema not found")

    async def check(self, submission: Submission, versions: Sequence[Version]) -> list[str]:
        """Why the subject's level does not allow the schema after these versions."""
        return await self._check(submission.subject, await self._prepare(submission), versions)

    async def register(self, submission: Submission) -> Version:
        """Add a version, unless the subject has the schema already. That case works without the brokers."""
        if version := self._find_verbatim(submission):
            return version
        work: dict[object, Any] = {}
        try:
            if version := await self._find_registered(submission, await self._prepare(submission, work)):
                return version
        except RegistryError:
            # A reference may name a version that this instance has not read yet.
            if not submission.definition.references:
                raise
        # All subjects share the lock for writes. After this rehearsal, only what has changed is compared under it.
        with suppress(RegistryError):
            await self._decide(submission, work)
        number = await self._store.write(lambda: self._decide(submission, work))
        return self._catalog.version(submission.subject, number, deleted=True)

    async def _decide(self, submission: Submission, work: dict[object, Any]) -> tuple[list[Change], int]:
        subject, catalog = submission.subject, self._catalog
        candidate = await self._prepare(submission, work)
        if version := await self._find_registered(submission, candidate):
            return [], version.number
        require_writable(catalog, subject)
        is_import = mode_of(catalog, subject) == IMPORT
        if is_import != (submission.id is not None):
            reason = "is in import mode, which needs an id" if is_import else "is not in import mode, so it takes no id"
            raise RegistryError(Code.NOT_PERMITTED, f"Subject {subject} {reason}")
        following = max(catalog.subjects.get(subject, ()), default=0) + 1
        number = submission.version or following
        if not is_import:
            if number != following:
                raise RegistryError(Code.INVALID_SCHEMA, f"The next version of {subject} is {following}, not {number}")
            await self._admit(subject, candidate)
        definition = await (self._as_imported(submission, candidate) if is_import else self._as_stored(candidate))
        schema_id = self._choose_id(definition, submission.id)
        if max(schema_id, number) > ID_MAX:
            raise RegistryError(Code.NOT_PERMITTED, f"Ids and versions end at {ID_MAX}")
        taken = catalog.subjects.get(subject, {}).get(number)
        if taken is not None and taken.schema.id != schema_id:
            raise RegistryError(Code.NOT_PERMITTED, f"Version {number} of {subject} has the schema {taken.schema.id}")
        fields = {"id": schema_id, **definition.to_json(), "deleted": False}
        if definition.type == PROTOBUF and definition == candidate.definition:
            fields[CANONICAL_MARK] = True
        changes = [schema_record(subject, number, fields)]
        for old in catalog.history(subject, deleted=True):
            is_replaced = old.is_deleted and old.schema.id == schema_id and old.number < number
            if is_replaced and not catalog.referrers(old, deleted=True):
                changes.append(schema_record(subject, old.number, None))
        return changes, number

    async def _admit(self, subject: str, candidate: _Candidate) -> None:
        versions = self._catalog.history(subject)
        if versions and versions[-1].schema.has_contract:
            raise unsupported(f"metadata and rules, which a new version of {subject} would have to inherit")
        for reference in candidate.definition.references:
            self._referenced(reference, deleted=False)
        if problems := await self._check(subject, candidate, versions):
            # Programs search for the first words of Confluent's message.
            raise RegistryError(
                Code.INCOMPATIBLE,
                f'Schema being registered is incompatible with an earlier schema for subject "{subject}", details: '
                + "; ".join(problems),
            )

    async def _as_stored(self, candidate: _Candidate) -> Definition:
        """The definition for the record. A schema that an earlier version has stored keeps its text, and so its id."""
        wanted = candidate.definition
        if self._catalog.equal_schemas(wanted):
            return wanted
        if former := self._former(candidate):
            return former[0].definition
        older = [
            each
            for each in (self._catalog.schemas.values() if wanted.type == PROTOBUF else ())
            if each.type == PROTOBUF
            and each.references == wanted.references
            and not (each.is_canonical or each.contract)
        ]
        found = await self._find_like(candidate, older)
        return wanted if found is None else found.definition

    async def _as_imported(self, submission: Submission, candidate: _Candidate) -> Definition:
        """The definition for the record of an import. The text of an earlier version stays, and so its GUID."""
        wanted, text = candidate.definition, submission.definition.text
        taken = self._catalog.schemas.get(submission.id or 0)
        alike = [taken] if taken is not None and taken.references == wanted.references else []
        if alike and (alike[0] in self._former(candidate) or await self._find_like(candidate, alike)):
            return alike[0].definition
        is_former = text == candidate.parsed.former_text(normalize=candidate.normalize)
        return wanted._replace(text=text) if is_former else wanted

    def _former(self, candidate: _Candidate) -> list[StoredSchema]:
        text = candidate.parsed.former_text(normalize=candidate.normalize)
        return [] if text is None else self._catalog.equal_schemas(candidate.definition._replace(text=text))

    def _choose_id(self, definition: Definition, wanted: int | None) -> int:
        ids = [schema.id for schema in self._catalog.equal_schemas(definition)]
        if wanted is None:
            return min(ids, default=self._catalog.max_id + 1)
        if wanted in self._catalog.schemas and wanted not in ids:
            raise RegistryError(Code.NOT_PERMITTED, f"The id {wanted} belongs to another schema")
        return wanted

    async def _prepare(self, submission: Submission, work: dict[object, Any] | None = None) -> _Candidate:
        """``work`` keeps the candidates of a request. There are several if settings or references change meanwhile."""
        kind, text, given = submission.definition
        normalize = submission.normalize or bool(self.config(submission.subject).get("normalize"))
        references = tuple(each._replace(version=self._referenced(each).number) for each in given)
        source, work = (
            Source(kind, text, self._imports(Definition(kind, text, references))),
            {} if work is None else work,
        )
        if (key := (source, references, normalize)) not in work:
            parsed = await self._offload(parse, source)
            stored = (parsed.normalized, tuple(sorted(set(references)))) if normalize else (parsed.text, references)
            work[key] = _Candidate(Definition(kind, *stored), parsed, normalize, {})
        candidate: _Candidate = work[key]
        return candidate

    async def _once(
        self, candidate: _Candidate, key: object, function: Callable[..., Any], schema: StoredSchema
    ) -> Any:
        """Call a function with the source of a stored schema, outside the event loop, unless the result is known."""
        results = candidate.results
        if (key, schema) not in results:
            definition = schema.definition
            try:
                if (definition.type, definition.references) not in results:
                    results[definition.type, definition.references] = self._imports(definition)
                source = Source(definition.type, definition.text, results[definition.type, definition.references])
            except RegistryError as error:
                raise _IncomparableError(error.code, str(error)) from None
            try:
                results[key, schema] = await self._offload(function, source)
            except RegistryError as error:
                results[key, schema] = error
        if isinstance(result := results[key, schema], RegistryError):
            raise result
        return result

    def _find_verbatim(self, submission: Submission) -> Version | None:
        """Needs no parser, so it also finds a text that only the former registry could parse."""
        subject, definition, normalize, schema_id, number = submission
        if normalize or self.config(subject).get("normalize") or (schema_id, number) != (None, None):
            return None
        if any(abs(reference.version) > ID_MAX for reference in definition.references):
            return None
        equal = self._catalog.equal_schemas(definition)
        return next((each for each in reversed(self._catalog.history(subject)) if each.schema in equal), None)

    async def _find_registered(self, submission: Submission, candidate: _Candidate) -> Version | None:
        versions = [
            version
            for version in self._catalog.history(submission.subject)
            if submission.id in (None, version.schema.id) and submission.version in (None, version.number)
        ]
        return await self._find(candidate, versions)

    async def _find(self, candidate: _Candidate, versions: Sequence[Version]) -> Version | None:
        for equal in (self._catalog.equal_schemas(candidate.definition), self._former(candidate)):
            if exact := [version for version in versions if version.schema in equal]:
                return exact[-1]
        # Another registry may have laid the text out differently, and Avro's clients send referenced types inline.
        found = await self._find_like(candidate, [version.schema for version in reversed(versions)])
        return next((version for version in reversed(versions) if version.schema is found), None)

    async def _find_like(self, candidate: _Candidate, schemas: Sequence[StoredSchema]) -> StoredSchema | None:
        """The first schema that is the candidate in another spelling."""
        is_same = partial(is_stored_as, candidate.parsed, normalize=candidate.normalize)
        results = candidate.results
        if new := [schema for schema in schemas if ("same", schema) not in results]:
            results |= {("same", schema): False for schema in await self._offload(_dissimilar, candidate, new)}
        for schema in schemas:
            with suppress(RegistryError):
                if results.get(("same", schema), True) and await self._once(candidate, "same", is_same, schema):
                    return schema
        return None

    async def _check(self, subject: str, candidate: _Candidate, versions: Sequence[Version]) -> list[str]:
        if candidate.parsed.objection:
            raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {candidate.parsed.objection}")
        config = self.config(subject)
        require_supported(config)
        level, is_lenient = config[LEVEL], config.get("compatibilityPolicy") == "LENIENT"
        if level not in LEVELS:
            raise unsupported(f"the compatibility level {level}")
        if level == "NONE":
            return []
        for version in reversed(versions if level.endswith("TRANSITIVE") else versions[-1:]):
            name = f"version {version.number}"
            if version.schema.type != candidate.definition.type:
                return [f"{level}: {name} has the schema type {version.schema.type}, not {candidate.definition.type}"]
            direction = level.partition("_")[0]
            judge = partial(_problems, candidate.parsed, name, direction, is_lenient)
            try:
                problems = await self._once(candidate, (name, direction, is_lenient), judge, version.schema)
            except _IncomparableError as error:
                problems = [f"the stored {name} cannot be compared: {error}"]
            if problems:
                return [f"{level}: {problem}" for problem in problems]
        return []

    def _referenced(self, reference: Reference, *, deleted: bool = True) -> Version:
        name, subject, number = reference
        try:
            return self._catalog.version(subject, number, deleted=deleted and number > 0)
        except RegistryError:
            message = f"Invalid schema: the reference {name} names version {number} of {subject}, which does not exist"
            raise RegistryError(Code.INVALID_SCHEMA, message) from None

    def _imports(self, root: Definition) -> tuple[tuple[str, str], ...]:
        """Names and texts, each after those that it imports. A schema's own reference wins over an indirect one."""
        texts: dict[str, str] = {}
        visited: set[str] = set()
        direct = {reference.name: reference for reference in root.references}

        def visit(definition: Definition, depth: int) -> None:
            for reference in definition.references:
                if reference.name in visited:
                    continue
                visited.add(reference.name)
                is_large = sum(map(len, texts.values())) > _IMPORTS_LENGTH_MAX
                if is_large or len(visited) > _IMPORTS_MAX or depth > NESTING_MAX:
                    raise RegistryError(Code.INVALID_SCHEMA, "Invalid schema: its references are too many or too large")
                imported = self._referenced(direct.get(reference.name, reference)).schema.definition
                if imported.type != root.type:
                    message = f"Invalid schema: the reference {reference.name} is {imported.type}, not {root.type}"
                    raise RegistryError(Code.INVALID_SCHEMA, message)
                visit(imported, depth + 1)
                texts[reference.name] = imported.text

        visit(root, 0)
        return tuple(texts.items())


def _problems(new: Parsed, name: str, direction: str, is_lenient: bool, stored: Source) -> list[str]:
    """Why a schema cannot follow the stored version with this name. It blocks."""
    try:
        old, own = (name, load(stored)), ("the new schema", new)
    except RegistryError as error:
        raise _IncomparableError(error.code, str(error)) from None
    pairs = {"BACKWARD": [(own, old)], "FORWARD": [(old, own)], "FULL": [(own, old), (old, own)]}
    return [
        f"{reader_name} cannot read data of {writer_name}: {problem}"
        for (reader_name, reader), (writer_name, writer) in pairs[direction]
        for problem in compare(reader, writer, is_lenient)
    ]


def _dissimilar(candidate: _Candidate, schemas: Iterable[StoredSchema]) -> list[StoredSchema]:
    """The schemas that are not the candidate, as far as that is seen without a parser."""
    kind, _, references = candidate.definition

    def is_similar(stored: Definition) -> bool:
        if stored.type != kind or set(stored.references) != set(references):
            return stored.type == kind and not references
        return all(name in stored.text for name in candidate.parsed.names)

    return [schema for schema in schemas if not is_similar(schema.definition)]
