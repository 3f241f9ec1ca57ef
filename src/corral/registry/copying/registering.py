"""Decides which records give a registry the schemas that it lacks. This has no I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.registry.copying.known import Schemas, decode_schema
from corral.registry.copying.meaning import is_same
from corral.registry.copying.repairs import marked_record
from corral.registry.formats.base import NESTING_MAX
from corral.registry.records import schema_record

if TYPE_CHECKING:
    from corral.kafka.records.batch import Record
    from corral.registry.copying.known import Known
    from corral.schemas.framing import SchemaId

_ID_MAX: Final = 2**31 - 1


class TakenError(Exception):
    """The target uses a name that the schema needs for another one."""


class Registration:
    """The records for several schemas. Each keeps its id, subject and version as far as those are free."""

    def __init__(self, source: Schemas, target: Schemas) -> None:
        self.changes: list[Record] = []
        self._source = source
        self._target = Schemas(target.place)
        """The target as it will be."""
        for schema in dict.fromkeys(target.by_name.values()):
            for record in schema.records():
                self._target.add(record)
        self._target.fingerprints |= target.fingerprints
        self._target.max_id = max(target.max_id, source.max_id)

    def add(self, schema: Known, name: SchemaId, subject: str) -> None:
        """Add a schema that records of a subject use under a name. Raises TakenError, SchemaError.

        It gets another id if its own is taken, which is only of use for records that name it by GUID.
        """
        if name in self._target.by_name:
            return
        versions = sorted(schema.versions, key=lambda version: (version[0] != subject, schema.versions[version]))
        subject, number = versions[0] if versions else (subject, 1)
        self._add_references(schema, 0)
        if (subject, number) in self._target.versions:
            number = max(taken for other, taken in self._target.versions if other == subject) + 1
        self._write(schema, subject, number, may_share=False)

    def _add_references(self, schema: Known, depth: int) -> None:
        """A reference names a subject and a version, so its id does not matter."""
        for reference in schema.definition.references:
            ours, theirs = self._source.referenced(reference), self._target.referenced(reference)
            needs = f"it refers to version {reference.version} of {reference.subject}"
            if ours is None or depth > NESTING_MAX:
                raise TakenError(f"{needs}, which {self._source.place} lacks")
            if theirs is None:
                self._add_references(ours, depth + 1)
                self._write(ours, reference.subject, reference.version, may_share=True)
            elif not is_same(ours, self._source, theirs, self._target):
                raise TakenError(f"{needs}, which is another schema there")

    def _has_id(self, schema: Known) -> bool:
        theirs = None if schema.id is None else self._target.find(schema.id)
        return theirs is not None and is_same(schema, self._source, theirs, self._target)

    def _write(self, schema: Known, subject: str, number: int, *, may_share: bool) -> None:
        """``may_share``: the target's own text of the schema will do, although it has another GUID."""
        fields = {**schema.fields}
        if schema.id is None or schema.id in self._target.by_name:
            if may_share and schema.id is not None and self._has_id(schema):
                fields = {**self._target.by_name[schema.id].fields}
            elif self._target.max_id < _ID_MAX:
                fields["id"] = self._target.max_id + 1
            else:
                raise TakenError("there is no free id")
        fields["deleted"] = schema.versions.get((subject, number), False)
        referenced = [self._target.fingerprints.get(each[1:]) for each in decode_schema(fields).definition.references]
        self.changes.append(marked_record(schema_record(subject, number, fields), referenced))
        self._target.add({**fields, "subject": subject, "version": number})
