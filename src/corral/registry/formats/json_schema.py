"""JSON Schema: validation by the metaschema, and references. Nothing is ever fetched."""

from __future__ import annotations

import contextlib
import math
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Self
from urllib.parse import urljoin, urlsplit

from referencing import Registry
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT7, specification_with

from corral.registry.formats.base import NAMES_MAX, Parsed, dump_json, dump_json_with, load_json
from corral.registry.formats.caching import cached_property
from corral.registry.formats.json_checks import draft_of, require_bounded, violation
from corral.registry.formats.json_rules import ANYTHING, KEYWORDS, NOTHING, Inclusion, Shape
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.registry.formats.base import Problem, Source

_TYPES: Final = {"null", "boolean", "integer", "number", "string", "array", "object"}
_NUMBER_LENGTH_MAX: Final = 1000
"""The limit of Java's parser."""
_WITH_SCHEMA: Final = (
    *("additionalProperties", "unevaluatedProperties", "propertyNames", "not", "if", "then", "else"),
    *("items", "prefixItems", "additionalItems", "unevaluatedItems", "contains"),
)
_WITH_SCHEMAS_BY_NAME: Final = ("properties", "patternProperties", "dependencies", "dependentSchemas")


class JsonSchema(Parsed):
    """Without ``$schema`` it is draft 7."""

    def __init__(self, source: Source) -> None:
        document = load_json(source.text, _rounded)
        require_bounded(document)
        linker = _Linker(document)
        try:
            self.root = linker.link(source.imports)
        except (TypeError, AttributeError, LookupError) as error:
            # The metaschema does not cover the keywords of later drafts.
            raise SchemaError(violation(document) or f"a keyword has a value of the wrong type: {error}") from None
        self.names = [name for name in self.root.keywords.get("properties", ()) if name.isidentifier()][-NAMES_MAX:]
        self.size = 5 * len(source.text) + 500 * len(linker.shapes)
        self._source_text = source.text
        self._former_texts: tuple[str, ...] = ()

    @cached_property
    def text(self) -> str:
        """See the base class."""
        return dump_json_with(str, load_json(self._source_text, _exact), sort=False)

    @cached_property
    def normalized(self) -> str:
        """See the base class."""
        return dump_json_with(str, load_json(self._source_text, _exact), sort=True)

    @cached_property
    def identity(self) -> str:
        """See the base class."""
        return dump_json_with(str, load_json(self._source_text, _by_value), sort=False)

    def verify(self) -> None:
        """See the base class."""
        if not self._former_texts:
            document = load_json(self._source_text, _rounded)
            self.objection = violation(document)
            _ = self.text, self.normalized
            self._former_texts = dump_json(document), dump_json(document, sort=True)

    def former_text(self, *, normalize: bool) -> str | None:
        """Its numbers were rounded to doubles."""
        return self._former_texts[normalize]

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> Iterable[Problem]:
        """See the base class."""
        try:
            return Inclusion(is_lenient=is_lenient).run(self.root, writer.root, "#")
        except (TypeError, AttributeError, ValueError, ArithmeticError) as error:
            raise SchemaError(f"a keyword has an invalid value: {error}") from None


def _exact(text: str) -> Decimal | float:
    """A number that is printed as by Java's BigDecimal."""
    if len(text) <= _NUMBER_LENGTH_MAX:
        with contextlib.suppress(ArithmeticError):
            return Decimal(text) or Decimal(text).copy_abs()
    return float(text)


def _rounded(text: str) -> float:
    """The nearest double. It may be infinite, as for the ``1.79769313486232E+308`` that .NET prints for the largest."""
    if isinstance(number := _exact(text), float) and math.isinf(number):
        raise ValueError(f"{text[:20]} is not a finite number")
    return float(text)


def _by_value(text: str) -> Decimal | float:
    """A number that is printed alike for 1.5 and 1.50."""
    return float(text) if Decimal(repr(float(text))) == _exact(text) else _exact(text)


class _Linker:
    """Turns documents into a graph of shapes."""

    def __init__(self, document: Any) -> None:
        self._document = document
        self._draft = specification_with(draft_of(document).META_SCHEMA["$schema"], default=DRAFT7)
        self.shapes: dict[int, Shape] = {}
        self._pending: list[tuple[Shape, dict[str, Any], Any]] = []

    def link(self, imports: Iterable[tuple[str, str]]) -> Shape:
        root = self._draft.create_resource(self._document)
        base = root.id() or ""
        named = [(name, self._draft.create_resource(load_json(text, _rounded))) for name, text in imports]
        resources = [*named, *((urljoin(base, name), resource) for name, resource in named), (base, root)]
        self._registry: Any = Registry().with_resources(resources)
        # The library fails at `dependencies` with both lists and schemas. Only anchors and inner ids need this step.
        with contextlib.suppress(AttributeError, TypeError):
            self._registry = self._registry.crawl()
        shape = self._shape(self._document, self._registry.resolver(base), is_entered=True)
        while self._pending:
            self._fill(*self._pending.pop())
        return shape

    def _shape(self, node: Any, resolver: Any, *, is_entered: bool = False) -> Shape:
        if isinstance(node, bool):
            return ANYTHING if node else NOTHING
        if not isinstance(node, dict):
            raise SchemaError(f"{dump_json(node)[:50]} is not a schema")
        if id(node) not in self.shapes:
            self.shapes[id(node)] = Shape(has_default="default" in node)
            inner = resolver if is_entered else resolver.in_subresource(self._draft.create_resource(node))
            self._pending.append((self.shapes[id(node)], node, inner))
        return self.shapes[id(node)]

    def _fill(self, shape: Shape, node: dict[str, Any], resolver: Any) -> None:
        def shapes(value: Any) -> Any:
            return (
                [self._shape(each, resolver) for each in value]
                if isinstance(value, list)
                else self._shape(value, resolver)
            )

        keywords = {
            key: shapes(value) if key in _WITH_SCHEMA else value for key, value in node.items() if key in KEYWORDS
        }
        for key in keywords.keys() & _WITH_SCHEMAS_BY_NAME:
            keywords[key] = {name: each if isinstance(each, list) else shapes(each) for name, each in node[key].items()}
        parts = [Shape(key, list(shapes(node[key]))) for key in ("anyOf", "oneOf") if key in node]
        parts += shapes(node.get("allOf", []))
        parts += [self._target(node[key], resolver) for key in ("$ref", "$dynamicRef", "$recursiveRef") if key in node]
        if isinstance(types := keywords.get("type"), list):
            parts.append(Shape("oneOf", [Shape(keywords=keywords | {"type": name}) for name in _type_names(types)]))
        elif keywords and parts:
            parts.append(Shape(keywords=keywords))
        if parts:
            shape.operator, shape.parts = "allOf", parts
        else:
            shape.keywords = keywords

    def _target(self, reference: str, resolver: Any) -> Shape:
        # The name of a registered reference also counts as it is written, whatever the base URI.
        for scope in (resolver, self._registry.resolver()):
            with contextlib.suppress(Unresolvable):
                target = scope.lookup(reference)
                return self._shape(target.contents, target.resolver, is_entered=True)
            if reference.startswith("#"):
                break
        if urlsplit(reference).hostname == "json-schema.org":
            return ANYTHING
        raise SchemaError(f"$ref {reference} is neither in the schema nor among its references; it is never fetched")


def _type_names(types: list[Any]) -> list[str]:
    if not set(types) <= _TYPES:
        raise SchemaError(f"{dump_json(types)[:100]} is not a list of types")
    return list(dict.fromkeys(types))
