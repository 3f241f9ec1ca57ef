"""Checks a JSON Schema with work in proportion to its size, which the libraries do not promise."""

from __future__ import annotations

import functools
import json
import re
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from jsonschema import Draft7Validator, ValidationError, validators
from referencing import Registry
from referencing.jsonschema import specification_with

from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Iterator

_OBJECTS_MAX: Final = 50_000
_URIS_LENGTH_MAX: Final = 16 << 20
_REFERENCE: Final = re.compile(r'"\$ref": "([^"]*)"')
_UNREAD_KEYWORDS: Final = ("examples", "$comment", "contentMediaType", "contentEncoding", "$anchor")
"""Confluent's clients take any value for these."""
_UNCHECKED_RULES: Final = ("uniqueItems", "minItems", "minimum", "exclusiveMinimum", "dependencies")
"""Rules of the metaschemas that they do not apply, such as that ``required`` is not empty."""


def draft_of(document: Any) -> Any:
    """The class of its validator. Without ``$schema`` it is draft 7. Raises SchemaError."""
    if not isinstance(document, dict | bool):
        raise SchemaError("a JSON Schema is an object or a boolean")
    if isinstance(document, dict) and not isinstance(document.get("$schema", ""), str):
        raise SchemaError("$schema is not a URI")
    return validators.validator_for(document, default=Draft7Validator)


def require_bounded(document: Any) -> None:
    """Raise SchemaError for too many subschemas, or for long ids, which every URI below them repeats."""
    pending, objects, length = [(document, 0)], 0, 0
    while pending:
        node, base = pending.pop()
        objects += isinstance(node, dict | bool)
        if isinstance(node, dict):
            base += sum(len(node[key]) for key in ("$id", "id") if isinstance(node.get(key), str))
            length += base
        if isinstance(node, dict | list):
            pending += [(each, base) for each in (node.values() if isinstance(node, dict) else node)]
    if objects > _OBJECTS_MAX:
        raise SchemaError(f"it has more than {_OBJECTS_MAX} objects and booleans")
    if length > _URIS_LENGTH_MAX:
        raise SchemaError("its ids are too long")


def violation(document: Any) -> str | None:
    """The first place that does not satisfy the metaschema, as far as Confluent's clients depend on it."""
    if isinstance(document, dict) and isinstance(definitions := document.get("definitions"), dict):
        # They read a definition only through a reference.
        used = {
            unquote(step) for reference in _REFERENCE.findall(json.dumps(document)) for step in reference.split("/")
        }
        document = document | {"definitions": {name: definitions[name] for name in definitions if name in used}}
    error = next(_metaschema(draft_of(document)).iter_errors(document), None)
    return None if error is None else f"#/{'/'.join(map(str, error.absolute_path))}: {error.message}"[:1000]


@functools.cache
def _metaschema(draft: Any) -> Any:
    def unmarked(schema: dict[str, Any]) -> dict[str, Any]:
        # At each `$schema` the library would go back to its own validator.
        kept = {key: value for key, value in schema.items() if key != "$schema"}
        return kept | {"properties": kept.get("properties", {}) | {key: {} for key in _UNREAD_KEYWORDS}}

    registry: Any = Registry()
    for uri, resource in validators.SPECIFICATIONS.items():
        specification = specification_with(resource.contents["$schema"])
        registry = registry.with_resource(uri, specification.create_resource(unmarked(resource.contents)))
    bounded = validators.extend(draft, {"anyOf": _any_of, **dict.fromkeys(_UNCHECKED_RULES, lambda *_: ())})
    return bounded(unmarked(draft.META_SCHEMA), registry=registry.crawl())


def _any_of(validator: Any, parts: list[Any], value: object, _: object) -> Iterator[Any]:
    """The library's own rule keeps every error of every part."""
    if all(next(validator.descend(value, part), None) for part in parts):
        yield ValidationError(f"{value!r:.100} is not valid here")
