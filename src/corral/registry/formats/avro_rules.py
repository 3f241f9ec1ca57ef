"""Avro's schema resolution. A pair is compatible if Apache Avro's checker says so and its Java reader agrees."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from corral.registry.formats.base import Comparison, Problem, dump_json
from corral.registry.formats.caching import cached_property
from corral.schemas.avro_source import INNER, NAMED

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.registry.formats.base import Rules

_PROMOTED_FROM: Final = {
    "long": ("int",),
    "float": ("int", "long"),
    "double": ("int", "long", "float"),
    "bytes": ("string",),
    "string": ("bytes",),
}
_JSON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "null": (type(None),),
    "boolean": (bool,),
    **dict.fromkeys(("int", "long", "float", "double"), (int, float)),
    **dict.fromkeys(("bytes", "string", "fixed"), (str,)),
}
_BITS: Final = {"int": 31, "long": 63}


def kind_of(node: Any) -> str:
    """Such as union, record or int."""
    return "union" if isinstance(node, list) else "record" if node["type"] == "error" else str(node["type"])


def label_of(node: Any) -> str:
    """The full name of a named type, and the kind of another one."""
    return str(node["name"]) if kind_of(node) in NAMED else kind_of(node)


def _short(name: str) -> str:
    return name.rpartition(".")[2]


def _children(node: Any) -> list[Any]:
    if isinstance(node, list):
        return node
    if (kind := kind_of(node)) == "record":
        return [field["type"] for field in node["fields"]]
    return [node[INNER[kind]]] if kind in INNER else []


class Graph:
    """The types of a schema."""

    def __init__(self, root: Any) -> None:
        self.root = root

    def __iter__(self) -> Iterator[Any]:
        seen, pending = set(), [self.root]
        while pending:
            if id(node := pending.pop()) not in seen:
                seen.add(id(node))
                yield node
                pending += reversed(_children(node))

    @cached_property
    def aliases(self) -> tuple[dict[str, str], dict[str, dict[str, str]]]:
        """The names of types by their aliases, and for each record the names of its fields by theirs."""
        named = [node for node in self if kind_of(node) in NAMED]
        records = (node for node in named if kind_of(node) == "record")
        fields = {
            node["name"]: {alias: field["name"] for field in node["fields"] for alias in field["aliases"]}
            for node in records
        }
        types = {alias: node["name"] for node in named for alias in node["aliases"]}
        return types, {name: aliases for name, aliases in fields.items() if aliases}


def resolve(reader: Graph, writer: Graph) -> list[Problem]:
    """Why a reader cannot read a writer's data. Raises SchemaError."""
    resolution, step = _Resolution(reader), _short(label_of(reader.root))
    problems = resolution.run(reader.root, writer.root, step) or list(resolution.renaming_problems(writer))
    # Java applies no alias between equal schemas.
    return [] if problems and resolution.are_alike(reader.root, writer.root, _are_equal) else problems


def _are_equal(reader: Any, writer: Any) -> bool:
    """Whether two nodes of one kind are equal for Java, apart from the types within them."""

    def without(node: dict[str, Any], *keys: str) -> dict[str, Any]:
        return {key: node[key] for key in node if key not in ("type", "doc", "aliases", *keys)}

    def members(node: Any) -> Any:
        fields = [without(field, "order") for field in node["fields"]] if kind_of(node) == "record" else []
        return without(node, "namespace", "default", "fields", *INNER.values()), fields

    return isinstance(reader, list) or members(reader) == members(writer)


class _Resolution(Comparison[Any]):
    """The codes are those of Apache Avro's checker.

    Java's reader first renames the writer's types and fields by all aliases of its own schema, wherever they stand.
    """

    def __init__(self, reader: Graph) -> None:
        super().__init__()
        self._type_aliases, self._field_aliases = reader.aliases

    def _renamed(self, writer: Any) -> str:
        label = label_of(writer)
        return self._type_aliases.get(label, label) if kind_of(writer) in NAMED else label

    def _renamed_fields(self, writer: Any) -> list[str]:
        aliases = self._field_aliases.get(self._renamed(writer), {})
        return [aliases.get(field["name"], field["name"]) for field in writer["fields"]]

    def renaming_problems(self, writer: Graph) -> Iterator[Problem]:
        """Why Java cannot make the renamed copy of the writer's schema, even of a part that it would skip."""
        for node in writer if self._type_aliases or self._field_aliases else ():
            kind = kind_of(node)
            names = (
                map(self._renamed, node) if kind == "union" else self._renamed_fields(node) if kind == "record" else ()
            )
            for name in (name for name, count in Counter(names).items() if count > 1):
                reason = f"the reader's aliases give the name {name} to two members of the writer's {kind}"
                yield Problem(label_of(node), "NAME_MISMATCH", reason)
            for field in node["fields"] if kind == "record" else ():
                if "default" in field and not self._has_valid_default(field):
                    reason = "the writer's default has the wrong type, so Java's reader fails if it has any alias"
                    yield Problem(f"{node['name']}.{field['name']}", "INVALID_DEFAULT", reason)

    def differences(self, reader: Any, writer: Any) -> Rules:
        kind = kind_of(reader)
        if isinstance(writer, list):
            problems = []
            for branch in writer:
                problems += yield from self.problems(reader, branch)
            # Between unions of the same structure, Java's reader goes by position, so namespaces do not count.
            if problems and not self.are_alike(reader, writer, self._have_same_structure):
                yield from problems
        elif kind == "union":
            yield from self._union(reader, writer)
        elif kind != kind_of(writer):
            if kind_of(writer) not in _PROMOTED_FROM.get(kind, ()):
                yield Problem("", "TYPE_MISMATCH", f"{label_of(writer)} cannot be read as {label_of(reader)}")
        elif kind in INNER:
            yield from self.compare(reader[INNER[kind]], writer[INNER[kind]], "[]")
        elif kind in NAMED and not _has_name_of(reader, writer):
            yield Problem("", "NAME_MISMATCH", f"{reader['name']} has neither the name nor the alias {writer['name']}")
        elif kind == "record":
            yield from self._fields(reader, writer)
        elif kind in NAMED and _short(self._renamed(writer)) != _short(reader["name"]):
            yield Problem("", "NAME_MISMATCH", f"the reader's {self._renamed(writer)} has the alias {writer['name']}")
        elif kind == "fixed" and reader["size"] != writer["size"]:
            yield Problem("", "FIXED_SIZE_MISMATCH", f"the size {writer['size']} cannot be read as {reader['size']}")
        elif kind == "enum" and "default" not in reader:
            self.count_step(len(writer["symbols"]) // 100)
            if missing := ", ".join(sorted({*writer["symbols"]} - {*reader["symbols"]})):
                yield Problem("", "MISSING_ENUM_SYMBOLS", f"the reader's enum has no default, and lacks {missing}")

    def are_alike(self, reader: Any, writer: Any, is_alike: Callable[[Any, Any], bool]) -> bool:
        """Whether two graphs have the same form, and ``is_alike`` holds for each pair of their nodes."""
        seen, pending = set(), [(reader, writer)]
        while pending:
            ours, theirs = pending.pop()
            if (pair := (id(ours), id(theirs))) in seen:
                continue
            seen.add(pair)
            self.count_step()
            read, written = _children(ours), _children(theirs)
            if kind_of(ours) != kind_of(theirs) or len(read) != len(written) or not is_alike(ours, theirs):
                return False
            pending += zip(read, written, strict=True)
        return True

    def _have_same_structure(self, reader: Any, writer: Any) -> bool:
        if (kind := kind_of(reader)) not in NAMED:
            return True
        if _short(reader["name"]) != _short(self._renamed(writer)) or not _has_name_of(reader, writer):
            return False
        if kind == "record":
            return [field["name"] for field in reader["fields"]] == self._renamed_fields(writer)
        return all(reader.get(key) == writer.get(key) for key in ("size", "symbols"))

    def _union(self, reader: list[Any], writer: Any) -> Rules:
        """Java's reader chooses one branch, by the full name first. Only for a record does it look further."""
        self.count_step(len(reader) // 8)
        kind, name = kind_of(writer), self._renamed(writer)
        same_kind = [branch for branch in reader if kind_of(branch) == kind]
        chosen = [branch for branch in same_kind if label_of(branch) == name]
        if not chosen and kind in NAMED:
            chosen = [branch for branch in same_kind if _short(branch["name"]) == _short(name)]
            if chosen and kind != "record":
                reason = f"Java's reader finds no branch for {name} in the union: give {chosen[0]['name']} that alias"
                yield Problem("", "MISSING_UNION_BRANCH", reason)
        if chosen:
            yield from self.compare(chosen[-1], writer)
        elif not any(kind in _PROMOTED_FROM.get(kind_of(branch), ()) for branch in reader):
            yield Problem("", "MISSING_UNION_BRANCH", f"the reader's union has no branch for {label_of(writer)}")

    def _fields(self, reader: Any, writer: Any) -> Rules:
        written = {field["name"]: field["type"] for field in writer["fields"]}
        renamed = dict(zip(self._renamed_fields(writer), written.values(), strict=True))
        self.count_step(len(written) + len(reader["fields"]))
        for field in reader["fields"]:
            step = f".{field['name']}"
            names = [name for name in dict.fromkeys([field["name"], *field["aliases"]]) if name in written]
            if len(names) > 1:
                yield Problem(step, "NAME_MISMATCH", f"its aliases match several fields: {', '.join(names)}")
                continue
            if names and written[names[0]] is not renamed.get(field["name"]):
                yield from self.compare(field["type"], written[names[0]], step)
            if (theirs := renamed.get(field["name"])) is not None:
                if not _is_same_primitive(field["type"], theirs):
                    yield from self.compare(field["type"], theirs, step)
            elif fault := self._default_fault(field):
                lack = f"Java's reader does not match it with {names[0]}" if names else "the writer lacks this field"
                yield Problem(step, "READER_FIELD_MISSING_DEFAULT_VALUE", f"{lack}, and {fault}")

    def _default_fault(self, field: dict[str, Any]) -> str | None:
        if "default" not in field:
            return "the reader has no default for it"
        node, value = field["type"], field["default"]
        what = f"the reader's default {dump_json(value)[:100]}"
        if self._has_valid_default(field):
            with suppress(RecursionError):
                if kind_of(node) in ("float", "double") or self._is_usable(node, value):
                    return None
            if isinstance(node, list):
                return f"Java's reader tries {what} as a value of the wrong branch: put its own branch first"
        labels = map(label_of, node if isinstance(node, list) else [node])
        return f"{what} is not a value of its type, {' or '.join(labels)}"

    def _has_valid_default(self, field: dict[str, Any]) -> bool:
        node, value = field["type"], field["default"]
        if kind_of(node) in ("float", "double") and isinstance(value, str):
            return _is_java_double(value)
        try:
            return self._is_valid(node, value)
        except RecursionError:
            # The default of a recursive record contains itself.
            return False

    def _is_valid(self, node: Any, value: Any) -> bool:
        """Whether Java's parser takes a default. It may belong to any branch of a union."""
        self.count_step()
        match kind := kind_of(node):
            case "union":
                return any(self._is_valid(branch, value) for branch in node)
            case "enum":
                return isinstance(value, str)
            case "array":
                return isinstance(value, list) and all(self._is_valid(node["items"], each) for each in value)
            case "map":
                return isinstance(value, dict) and all(self._is_valid(node["values"], value[key]) for key in value)
            case "record":
                return isinstance(value, dict) and _for_all_fields(node, value, self._is_valid)
            case "int" | "long":
                return type(value) is int and -(2 ** _BITS[kind]) <= value < 2 ** _BITS[kind]
        return type(value) in _JSON_TYPES[kind]

    def _is_usable(self, node: Any, value: Any) -> bool:
        """Whether Java's reader can encode a default. In a union it tries the first branch that is complex or fits."""
        self.count_step()
        match kind := kind_of(node):
            case "union":
                tried = (each for each in node if type(value) in _JSON_TYPES.get(kind_of(each), (type(value),)))
                return (first := next(tried, None)) is not None and self._is_usable(first, value)
            case "enum":
                return value in node["symbols"]
            case "array" | "map":
                items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
                return all(self._is_usable(node[INNER[kind]], each) for each in items)
            case "record":
                return _for_all_fields(node, value if isinstance(value, dict) else {}, self._is_usable)
        return type(value) in _JSON_TYPES[kind]


def _for_all_fields(record: Any, value: dict[str, Any], holds: Callable[[Any, Any], bool]) -> bool:
    return all(
        holds(field["type"], value[field["name"]])
        if field["name"] in value
        else "default" in field and holds(field["type"], field["default"])
        for field in record["fields"]
    )


def _is_java_double(text: str) -> bool:
    """Java takes a string as the default of a number, because JSON has no other way to write NaN and Infinity."""
    try:
        float(text)
    except ValueError:
        return False
    return text.lstrip("+-") in ("NaN", "Infinity") or text.strip()[-1] in "0123456789."


def _is_same_primitive(reader: Any, writer: Any) -> bool:
    return (kind := kind_of(reader)) == kind_of(writer) and kind in _JSON_TYPES and kind != "fixed"


def _has_name_of(reader: Any, writer: Any) -> bool:
    """Namespaces do not count, except in an alias."""
    return _short(reader["name"]) == _short(writer["name"]) or writer["name"] in reader["aliases"]
