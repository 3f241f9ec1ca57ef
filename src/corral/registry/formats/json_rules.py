"""Whether a reader's JSON Schema accepts the documents of a writer's, judged keyword by keyword."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from fractions import Fraction
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from corral.registry.formats.base import NESTING_MAX, Comparison, Problem, dump_json
from corral.registry.formats.json_patterns import matching_names
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.registry.formats.base import Query, Rules

Keywords: TypeAlias = dict[str, Any]

_LIMITS: Final = {
    "string": ("maxLength", "minLength"),
    "number": ("maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum"),
    "array": ("maxItems", "minItems", "maxContains", "minContains"),
    "object": ("maxProperties", "minProperties"),
}
_DEPENDENCIES: Final = ("dependencies", "dependentRequired", "dependentSchemas")
_BY_TYPE: Final = {
    "object": {"properties", "required", "additionalProperties", "unevaluatedProperties", "patternProperties"}
    | {"propertyNames", *_DEPENDENCIES, *_LIMITS["object"]},
    "array": {"items", "prefixItems", "additionalItems", "unevaluatedItems", "contains", "uniqueItems"}
    | {*_LIMITS["array"]},
    "string": {"pattern", *_LIMITS["string"]},
    "number": {"multipleOf", *_LIMITS["number"]},
}
KEYWORDS: Final = {"type", "enum", "const", "not", "if", "then", "else"}.union(*_BY_TYPE.values())
"""Those that restrict a value. The others are annotations, or combine schemas."""
_TYPE_NAMES: Final = {str: "string", int: "integer", float: "number", bool: "boolean", list: "array", dict: "object"}
_SUMS: Final = ("anyOf", "oneOf")


@dataclass(slots=True, eq=False)
class Shape:
    """A schema: either a combination of parts, or keywords with at most one type. Subschemas are shapes, too."""

    operator: str = ""
    parts: list[Shape] = field(default_factory=list)
    keywords: Keywords = field(default_factory=dict)
    has_default: bool = False

    def unwrapped(self) -> Shape:
        """What a reference, or a combination of one part, stands for."""
        shape = self
        for _ in range(NESTING_MAX):
            if len(shape.parts) != 1:
                return shape
            shape = shape.parts[0]
        raise SchemaError("a $ref leads only to itself")

    @property
    def is_empty(self) -> bool:
        """Whether it accepts every value."""
        return not self.operator and not self.keywords


ANYTHING: Final = Shape()
NOTHING: Final = Shape("anyOf")


class Inclusion(Comparison[Shape]):
    """``is_lenient`` assumes that documents have only the properties that their schema declares."""

    def __init__(self, *, is_lenient: bool) -> None:
        super().__init__()
        self._is_lenient = is_lenient
        self._last_match: dict[Shape, int] = {}
        self._is_equal: dict[tuple[Shape, Shape], bool] = {}
        self._matching: dict[tuple[str, int, int], frozenset[str]] = {}

    def differences(self, reader: Shape, writer: Shape) -> Rules:
        """See the base class."""
        reader, writer = reader.unwrapped(), writer.unwrapped()
        if reader.is_empty or self._are_equal(reader, writer):
            return
        if reader.operator == "allOf":
            for part in reader.parts:
                yield from self.compare(part, writer)
        elif writer.operator in _SUMS:
            if (reader.operator, writer.operator) == ("oneOf", "anyOf") and _may_overlap(writer.parts):
                for part in reader.parts:
                    if not (yield from self.problems(part, writer)):
                        return
                yield Problem("", "COMBINED_TYPE_CHANGED", "oneOf refuses a value that fits several parts of anyOf")
            for part in writer.parts:
                yield from self.compare(reader, part)
        elif reader.operator or writer.operator:
            yield from (yield from self._some(reader, writer))
        else:
            yield from self._keywords(reader.keywords, writer.keywords)

    def _are_equal(self, reader: Shape, writer: Shape) -> bool:
        """Whether two graphs have the same restrictions. The rules alone cannot prove that of every schema."""
        known = self._is_equal
        parents: dict[tuple[Shape, Shape], list[tuple[Shape, Shape]]] = {}
        pending, unequal = [(reader, writer)], []
        while pending:
            if (pair := pending.pop()) in known:
                continue
            children: list[tuple[Shape, Shape]] = []
            ours, theirs = pair
            known[pair] = ours is theirs or (
                ours.operator == theirs.operator
                and _are_alike([ours.parts, ours.keywords], [theirs.parts, theirs.keywords], children)
            )
            self.count_step(len(children) // 4)
            if not known[pair]:
                unequal.append(pair)
                continue
            for child in children:
                parents.setdefault(child, []).append(pair)
                (pending if known.get(child, True) else unequal).append(child)
        while unequal:
            known[pair := unequal.pop()] = False
            unequal += parents.pop(pair, ())
        return known[reader, writer]

    def _some(self, reader: Shape, writer: Shape) -> Query:
        """Nothing if one part of either side fits the other side, else the problems of the closest one."""
        results = []
        for part in writer.parts:
            if not (problems := (yield from self.problems(reader, part))):
                return []
            results.append(problems)
        # Versions mostly keep the order of their parts. Searching from the start each time would take too many steps.
        start = self._last_match.get(reader, 0)
        for index in itertools.chain(range(start, len(reader.parts)), range(start)):
            if not (problems := (yield from self.problems(reader.parts[index], writer))):
                self._last_match[reader] = index
                return []
            results.append(problems)
        close = [problems for problems in results if problems[0][:2] != ("", "TYPE_CHANGED")]
        return min(close, key=len, default=[Problem("", "SUM_TYPE_NARROWED", "the reader has no type for this value")])

    def _keywords(self, reader: Keywords, writer: Keywords) -> Rules:
        written, read = _types(writer), reader.get("type")
        if read and not (written and written <= {read, "integer" if read == "number" else read}):
            code = "TYPE_NARROWED" if (read, written) == ("integer", {"number"}) else "TYPE_CHANGED"
            yield Problem("", code, f"{' or '.join(sorted(written)) or 'any value'} cannot be read as {read}")
            return
        yield from self._values(reader, writer)
        yield from self._conditions(reader, writer)
        rules: dict[str, Callable[[Keywords, Keywords], Iterator[Any]]]
        rules = {"string": _string, "number": _number, "array": self._array, "object": self._object}
        for kind, rule in rules.items():
            if writer.get("type", kind).replace("integer", "number") == kind:
                yield from _limits(_LIMITS[kind], reader, writer)
                yield from rule(reader, writer)

    def _values(self, reader: Keywords, writer: Keywords) -> Iterator[Problem]:
        read, written = _enum(reader), _enum(writer)
        if read is None:
            return
        if written is None:
            yield Problem("", "ENUM_ADDED", "only the reader limits the values")
            return
        self.count_step(len(read) + len(written))
        if missing := set(map(_value_text, written)) - set(map(_value_text, read)):
            yield Problem("", "ENUM_ARRAY_NARROWED", f"the reader lacks the values {', '.join(sorted(missing))[:200]}")

    def _conditions(self, reader: Keywords, writer: Keywords) -> Rules:
        if "not" in reader and (yield from self.problems(writer.get("not", NOTHING), reader["not"])):
            yield Problem("/not", "NOT_TYPE_EXTENDED", "the reader excludes more values")
        if "if" in reader:
            ours, theirs = reader["if"], writer.get("if")
            if theirs is None or (yield from self.problems(ours, theirs)) or (yield from self.problems(theirs, ours)):
                yield Problem("/if", "CONDITION_CHANGED", "the writer does not have this condition")
            else:
                yield from self._subschemas(reader, writer, "then", "else")

    def _subschemas(self, reader: Keywords, writer: Keywords, *keys: str) -> Rules:
        for key in keys:
            yield from self.compare(reader.get(key, ANYTHING), writer.get(key, ANYTHING), f"/{key}")

    def _array(self, reader: Keywords, writer: Keywords) -> Rules:
        if reader.get("uniqueItems") and not writer.get("uniqueItems"):
            yield Problem("", "UNIQUE_ITEMS_ADDED", "only the reader requires unique items")
        (read, read_rest), (written, written_rest) = _items(reader), _items(writer)
        for index, (ours, theirs) in enumerate(itertools.zip_longest(read, written)):
            yield from self.compare(ours or read_rest, theirs or written_rest, f"/items/{index}")
        yield from self.compare(read_rest, written_rest, "/items")
        yield from self._subschemas(reader, writer, "contains", *(() if read or written else ["additionalItems"]))

    def _object(self, reader: Keywords, writer: Keywords) -> Rules:
        read, written = reader.get("properties", {}), writer.get("properties", {})
        self.count_step(len(reader.get("required", ())) + len(writer.get("required", ())))
        for name in sorted({*reader.get("required", ())} - {*writer.get("required", ())}):
            if not (name in read and (read[name].has_default or read[name].unwrapped().has_default)):
                reason = "only the reader requires this property, and it has no default"
                yield Problem(f"/properties/{name}", "REQUIRED_ATTRIBUTE_ADDED", reason)
        for name in read | written:
            yield from self._property(name, reader, writer)
        yield from self._undeclared(reader, writer)
        yield from self._dependencies(reader, writer)
        yield from self._subschemas(reader, writer, "propertyNames")

    def _property(self, name: str, reader: Keywords, writer: Keywords) -> Rules:
        step, ours, theirs = (
            f"/properties/{name}",
            self._schema_of(name, reader, writer),
            self._schema_of(name, writer, reader),
        )
        is_shared = name in reader.get("properties", ()) and name in writer.get("properties", ())
        if not is_shared and self._is_excused(ours, theirs):
            return
        problems = yield from self.problems(ours, theirs, step)
        if problems and theirs.is_empty and name not in writer.get("properties", ()):
            reason = 'the writer allows any value here, because its object lacks "additionalProperties": false'
            yield Problem(step, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", reason)
        elif problems and ours is NOTHING:
            yield Problem(step, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", "the reader forbids this property")
        else:
            yield from problems

    def _is_excused(self, ours: Shape, theirs: Shape) -> bool:
        """For undeclared properties. Where both sides give them a schema, as for the values of a map, it counts."""
        return self._is_lenient and (ours is NOTHING or theirs.is_empty)

    def _schema_of(self, name: str, keywords: Keywords, other: Keywords) -> Shape:
        """The schema of a property that these keywords or the other ones declare."""
        declared: dict[str, Shape] = keywords.get("properties", {})
        if name in declared:
            return declared[name]
        patterns: dict[str, Shape] = keywords.get("patternProperties", {})
        for pattern, shape in patterns.items():
            self.count_step()
            if (key := (pattern, id(keywords), id(other))) not in self._matching:
                names = tuple(each for each in other["properties"] if each not in declared)
                self.count_step(10 * len(names))
                self._matching[key] = matching_names(pattern, names, self.count_step)
            if name in self._matching[key]:
                return shape
        return _additional(keywords)

    def _undeclared(self, reader: Keywords, writer: Keywords) -> Rules:
        ours, theirs = _additional(reader), _additional(writer)
        is_excused = self._is_excused(ours, theirs)
        problems = [] if is_excused else (yield from self.problems(ours, theirs, "/additionalProperties"))
        if problems and ours is NOTHING:
            yield Problem("/additionalProperties", "ADDITIONAL_PROPERTIES_REMOVED", "only the writer allows them")
        else:
            yield from problems
        read, written = reader.get("patternProperties", {}), writer.get("patternProperties", {})
        for pattern in read:
            if pattern in written:
                yield from self.compare(read[pattern], written[pattern], f"/patternProperties/{pattern}")

    def _dependencies(self, reader: Keywords, writer: Keywords) -> Rules:
        for key in _DEPENDENCIES:
            for name, ours in reader.get(key, {}).items():
                step, candidates = f"/{key}/{name}", (writer.get(each, {}).get(name) for each in _DEPENDENCIES)
                theirs = next((each for each in candidates if type(each) is type(ours)), None)
                if isinstance(ours, Shape):
                    yield from self.compare(ours, theirs or ANYTHING, step)
                elif missing := ", ".join(sorted({*ours} - {*(theirs or ())})):
                    yield Problem(step, "DEPENDENCY_ARRAY_EXTENDED", f"only the reader requires {missing} with it")


def _are_alike(ours: Any, theirs: Any, children: list[tuple[Shape, Shape]]) -> bool:
    """Whether two values are equal, if the pairs of shapes are that it adds to ``children``."""
    if type(ours) is not type(theirs):
        return False
    if isinstance(ours, Shape):
        children.append((ours, theirs))
        return True
    if isinstance(ours, dict):
        return ours.keys() == theirs.keys() and all(_are_alike(ours[key], theirs[key], children) for key in ours)
    if isinstance(ours, list):
        return len(ours) == len(theirs) and all(map(_are_alike, ours, theirs, itertools.repeat(children)))
    return bool(ours == theirs)


def _enum(keywords: Keywords) -> list[Any] | None:
    return [keywords["const"]] if "const" in keywords else keywords.get("enum")


def _value_text(value: object) -> str:
    return dump_json(int(value) if isinstance(value, float) and value.is_integer() else value, sort=True)


def _types(keywords: Keywords) -> set[str]:
    """Empty for any type. As in Confluent's registry, a keyword such as ``properties`` implies its type."""
    if "type" in keywords:
        return {keywords["type"]}
    if values := _enum(keywords):
        return {_TYPE_NAMES.get(type(value), "null") for value in values}
    return {kind for kind, keys in _BY_TYPE.items() if not keys.isdisjoint(keywords)}


def _may_overlap(parts: list[Shape]) -> bool:
    types = [part.unwrapped().keywords.get("type", "").replace("integer", "number") for part in parts]
    return "" in types or len(set(types)) < len(types)


def _limits(keys: tuple[str, ...], reader: Keywords, writer: Keywords) -> Iterator[Problem]:
    for key in keys:
        ours, theirs = reader.get(key), writer.get(key)
        if ours is None or ours is False:
            continue
        code = "".join(f"_{letter}" if letter.isupper() else letter for letter in key).upper()
        # In draft 4, exclusiveMaximum and exclusiveMinimum are switches.
        if theirs is None or ((isinstance(ours, bool) or isinstance(theirs, bool)) and ours is not theirs):
            yield Problem("", f"{code}_ADDED", f"only the reader has {key} {ours}")
        elif ours < theirs if "MAX" in code else ours > theirs:
            change = "DECREASED" if ours < theirs else "INCREASED"
            yield Problem("", f"{code}_{change}", f"{key} is {ours} for the reader, but {theirs} for the writer")


def _string(reader: Keywords, writer: Keywords) -> Iterator[Problem]:
    if reader.get("pattern") not in (None, writer.get("pattern")):
        code = "PATTERN_CHANGED" if "pattern" in writer else "PATTERN_ADDED"
        yield Problem("", code, f"only the reader has the pattern {reader['pattern']}")


def _number(reader: Keywords, writer: Keywords) -> Iterator[Problem]:
    ours, theirs = reader.get("multipleOf"), writer.get("multipleOf")
    if ours and (not theirs or Fraction(str(theirs + 0)) % Fraction(str(ours + 0))):
        code = "MULTIPLE_OF_CHANGED" if theirs else "MULTIPLE_OF_ADDED"
        yield Problem("", code, f"only the reader requires a multiple of {ours}")


def _items(keywords: Keywords) -> tuple[list[Shape], Shape]:
    """The schemas of the first items, and that of all further ones."""
    rest: Shape = keywords.get("unevaluatedItems", ANYTHING)
    if isinstance(keywords.get("items"), list):
        return keywords["items"], keywords.get("additionalItems", rest)
    return keywords.get("prefixItems", []), keywords.get("items", rest)


def _additional(keywords: Keywords) -> Shape:
    key = "additionalProperties" if "additionalProperties" in keywords else "unevaluatedProperties"
    shape: Shape = keywords.get(key, ANYTHING)
    return shape
