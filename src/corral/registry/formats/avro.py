"""Avro: the text that Java's ``Schema.toString`` gives, and what Java's parser refuses."""

from __future__ import annotations

import hashlib
import json
import re
import weakref
from collections import ChainMap, Counter
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Self

import fastavro

from corral.registry.formats.avro_rules import Graph, kind_of, label_of, resolve
from corral.registry.formats.base import NAMES_MAX, NESTING_MAX, Parsed, dump_json, dump_json_with, load_json
from corral.registry.formats.caching import cached_property
from corral.schemas.avro_reading import drop_invalid_decimal
from corral.schemas.avro_source import INNER, NAMED, PRIMITIVES, define_at_first_use, full_name, without_comments
from corral.schemas.kinds import SchemaError
from corral.system.documents import check_json

if TYPE_CHECKING:
    from collections.abc import Iterable, MutableMapping

    from corral.registry.formats.base import Problem, Source

_OF_NAMED_TYPES: Final = ("name", "namespace", "doc", "aliases", "fields", "symbols", "size")
"""Java drops these keys from other types."""
_KEY_ORDER: Final = {
    "record": ("type", "name", "namespace", "doc", "fields"),
    "enum": ("type", "name", "namespace", "doc", "symbols", "default"),
    "fixed": ("type", "name", "namespace", "doc", "size"),
    "field": ("name", "type", "doc", "default", "order", "aliases"),
    "array": ("type", "items"),
    "map": ("type", "values"),
}
_NAME: Final = re.compile(r"[^\W\d]\w*")
_NUMBER: Final = re.compile(r"-?[0-9]{1,20}(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{1,2})?")
_NAMESPACE_MAX: Final = 1000
"""Every name and alias within a namespace repeats it."""

_imports_in_use: weakref.WeakValueDictionary[tuple[str, ...], _Linker] = weakref.WeakValueDictionary()


class AvroSchema(Parsed):
    """A graph of types: a union is a list, any other type a dict. Names and aliases are full names."""

    def __init__(self, source: Source) -> None:
        self._imports = _link_imports(tuple(text for _, text in source.imports))
        linker = _Linker(self._imports.types)
        self.root = linker.link(source.text)
        self.names = linker.field_names[-NAMES_MAX:]
        self.objection = linker.objection
        self.size = 15 * len(source.text)
        self._imported = linker.imported_names
        self._graph = Graph(self.root)
        self._former_texts: tuple[str, ...] = ()

    @cached_property
    def text(self) -> str:
        """See the base class."""
        return dump_json_with(_java_double, _write(self.root, "", self._imported(), sort=False))

    @cached_property
    def normalized(self) -> str:
        """See the base class."""
        return dump_json_with(_java_double, _with_float_defaults(_write(self.root, "", self._imported(), sort=True)))

    @cached_property
    def identity(self) -> bytes:
        """See the base class."""
        return hashlib.sha256(
            dump_json(_with_float_defaults(_write(self.root, "", set(), sort=True))).encode()
        ).digest()

    def verify(self) -> None:
        """See the base class."""
        if self._former_texts:
            return
        # A type that was used before its definition has moved, and the text may now be too deep to be read again.
        check_json(self.text, nesting_max=NESTING_MAX)
        _ = self.normalized
        written = (_write(self.root, "", self._imported(), sort=sort) for sort in (False, True))
        former_texts = tuple(dump_json(_with_float_defaults(each)) for each in written)
        resolved = dump_json(_write(self.root, "", set(), sort=False))
        try:
            # A default of the wrong type does harm only when a reader needs it, which the rules find out.
            schema = define_at_first_use(json.loads(resolved, object_hook=drop_invalid_decimal), is_for_fastavro=True)
            fastavro.parse_schema(schema, _ignore_default_error=True)
        except Exception as error:
            raise SchemaError(str(error)) from None
        self._former_texts = former_texts

    def former_text(self, *, normalize: bool) -> str | None:
        """Its numbers were written as by Python."""
        return self._former_texts[normalize]

    def formatted(self, name: str) -> str | None:
        """See the base class."""
        return dump_json_with(_java_double, _write(self.root, "", set(), sort=False)) if name == "resolved" else None

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> Iterable[Problem]:
        """See the base class."""
        return resolve(self._graph, writer._graph)


def _link_imports(texts: tuple[str, ...]) -> _Linker:
    if (linker := _imports_in_use.get(texts)) is None:
        linker = _Linker({})
        for text in texts:
            linker.link(text)
        _imports_in_use[texts] = linker
    return linker


class _Linker:
    """Turns texts into graphs. It changes no imported type, so that schemas can share them."""

    def __init__(self, imported: MutableMapping[str, Any]) -> None:
        self.types: MutableMapping[str, Any] = ChainMap({}, imported) if imported else {}
        self.field_names: list[str] = []
        self.objection: str | None = None
        self._defined: set[str] = set()

    def link(self, text: str) -> Any:
        self._defined = set()
        return self._link(define_at_first_use(load_json(without_comments(text)), self.types), "")

    def imported_names(self) -> set[str]:
        """The types that the last text has not defined."""
        return self.types.keys() - self._defined

    def _link(self, node: Any, namespace: str) -> Any:
        """Also refuses what Java refuses and fastavro accepts, because Java's clients could not load it."""
        if isinstance(node, list):
            branches = [self._link(branch, namespace) for branch in node]
            if any(isinstance(branch, list) for branch in branches):
                raise SchemaError("a union contains a union")
            _require_unique(map(label_of, branches), "a union")
            return branches
        node = {"type": node} if isinstance(node, str) else node
        kind = _member(node, "type", str)
        if kind not in NAMED:
            node = {key: value for key, value in node.items() if key not in _OF_NAMED_TYPES}
        if kind in PRIMITIVES:
            return node
        if kind in INNER:
            return node | {INNER[kind]: self._link(_member(node, INNER[kind], object), namespace)}
        if kind in NAMED:
            return self._define(node, namespace)
        if named := self.types.get(full_name(kind, namespace)) or self.types.get(kind):
            return named
        raise SchemaError(f"the type {kind} is not defined")

    def _define(self, node: dict[str, Any], namespace: str) -> dict[str, Any]:
        if node.get("namespace") is not None:
            namespace = _member(node, "namespace", str)
        name = node["name"] = full_name(_member(node, "name", str), namespace)
        namespace, _, short = name.rpartition(".")
        if len(namespace) > _NAMESPACE_MAX:
            raise SchemaError(f"a namespace has more than {_NAMESPACE_MAX} characters")
        self._check_names([short], name)
        if name in PRIMITIVES or name in self._defined:
            raise SchemaError(f"the type {name} is defined twice")
        self._defined.add(name)
        self.types[name] = node
        node["aliases"] = [full_name(alias, namespace) for alias in _aliases(node)]
        if node["type"] == "enum":
            self._check_names(_member(node, "symbols", list), name)
        elif node["type"] == "fixed":
            if type(node.get("size")) is not int or node["size"] < 0:
                raise SchemaError(f"{name} has no valid size")
        else:
            names = [_member(field, "name", str) for field in _member(node, "fields", list)]
            self._check_names(names, name)
            self.field_names += names
            for field in node["fields"]:
                field |= {"type": self._link(_member(field, "type", object), namespace), "aliases": _aliases(field)}
                if str(field.get("order", "ignore")).lower() not in ("ascending", "descending", "ignore"):
                    raise SchemaError(f"{name}.{field['name']} has no valid order")
        return node

    def _check_names(self, names: list[Any], owner: str) -> None:
        for name in names:
            if not isinstance(name, str) or not name:
                raise SchemaError(f"{owner} has a name that is empty, or not a string")
            if not _NAME.fullmatch(name):
                self.objection = f"{name!r} in {owner} is not a valid name"
        _require_unique(names, owner)


def _member(node: Any, key: str, kind: type) -> Any:
    if not isinstance(node, dict):
        raise SchemaError(f"{dump_json(node)[:50]} is not a type or a field")
    if node.get(key) is None or not isinstance(node[key], kind):
        raise SchemaError(f'{node.get("name", "an object")} has no valid "{key}"')
    return node[key]


def _aliases(node: dict[str, Any]) -> list[str]:
    aliases = node.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise SchemaError(f"the aliases of {node['name']} are not a list of names")
    return aliases


def _require_unique(names: Iterable[str], owner: str) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise SchemaError(f"{owner} has {name} twice")


def _relative(name: str, namespace: str) -> str:
    space, _, short = name.rpartition(".")
    return short if space == namespace else name


def _write(node: Any, namespace: str, defined: set[str], *, sort: bool) -> Any:
    """A type as JSON. Those in ``defined`` appear by name."""
    kind = kind_of(node)
    if kind == "union":
        return [_write(branch, namespace, defined, sort=sort) for branch in node]
    members = dict(node)
    if kind in INNER:
        members[INNER[kind]] = _write(node[INNER[kind]], namespace, defined, sort=sort)
    elif kind in NAMED:
        if node["name"] in defined:
            return _relative(node["name"], namespace)
        defined.add(node["name"])
        space, _, members["name"] = node["name"].rpartition(".")
        members["namespace"] = None if space == namespace else space
        aliases = members.pop("aliases")
        members["aliases"] = [_relative(alias if "." in alias else f".{alias}", space) for alias in aliases]
        if kind == "record":
            members["fields"] = [_write_field(field, space, defined, sort=sort) for field in node["fields"]]
    members = _in_order(members, kind, sort=sort)
    return kind if len(members) == 1 else members


def _write_field(field: dict[str, Any], namespace: str, defined: set[str], *, sort: bool) -> dict[str, Any]:
    members = field | {"type": _write(field["type"], namespace, defined, sort=sort)}
    if "order" in field:
        members["order"] = str(field["order"]).lower()
    if kind_of(field["type"]) in ("float", "double") and _NUMBER.fullmatch(str(field.get("default"))):
        members["default"] = float(default) if isinstance(default := field["default"], str) else default
    return _in_order(members, "field", sort=sort)


def _java_double(number: float) -> str:
    """A number as Java's ``Double.toString`` prints it."""
    if not number or 1e-3 <= abs(number) < 1e7:
        return repr(number)
    digits, _, exponent = f"{Decimal(repr(number)).normalize():e}".partition("e")
    return f"{digits if '.' in digits else f'{digits}.0'}E{int(exponent)}"


def _with_float_defaults(written: Any) -> Any:
    """Change the default 0 of a double to 0.0, and return the schema. Versions of Java's library differ in that."""
    pending = [written]
    while pending:
        if isinstance(node := pending.pop(), list):
            pending += node
        elif isinstance(node, dict):
            pending += [node[INNER[node["type"]]]] if node["type"] in INNER else ()
            for field in node["fields"] if kind_of(node) == "record" else ():
                pending.append(kind := field["type"])
                is_float = (kind["type"] if isinstance(kind, dict) else kind) in ("float", "double")
                if is_float and type(field.get("default")) is int and abs(field["default"]) < 2**53:
                    field["default"] = float(field["default"])
    return written


def _in_order(members: dict[str, Any], kind: str, *, sort: bool) -> dict[str, Any]:
    implied: dict[str, Any] = {"namespace": None, "doc": None, "aliases": [], "order": "ascending"}
    keys = [key for key in _KEY_ORDER.get(kind, ("type",)) if key in members] + (
        sorted(members) if sort else [*members]
    )
    if not isinstance(members.get("doc", ""), str):
        members["doc"] = None
    if sort and kind in (*NAMED, "field"):
        members["aliases"] = sorted(members["aliases"])
    return {key: members[key] for key in keys if key not in implied or members[key] != implied[key]}
