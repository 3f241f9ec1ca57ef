"""Rewrites what Java's parser of Avro schemas takes and fastavro refuses."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container

PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
NAMED: Final = ("record", "error", "enum", "fixed")
INNER: Final = {"array": "items", "map": "values"}
_COMMENT: Final = re.compile(r'(//[^\n\r]*+|/\*.*?\*/)|/\*.*|"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
"""Strings match too, and so does what has no end, which keeps the search linear."""


def without_comments(text: str) -> str:
    """JSON with spaces for its comments, so that an error keeps its line and column."""
    if "//" not in text and "/*" not in text:
        return text
    return _COMMENT.sub(lambda match: re.sub(".", " ", match[1]) if match[1] else match[0], text)


def full_name(name: str, namespace: str) -> str:
    """The name of a type within a namespace."""
    return (name if "." in name else f"{namespace}.{name}").removeprefix(".")


def define_at_first_use(schema: Any, imported: Container[str] = (), *, is_for_fastavro: bool = False) -> Any:
    """A schema in which each named type is defined once, where it is first used.

    Java takes a use before the definition, and a repeated definition. Raises ValueError if a repetition differs.
    Other errors stay for the parser. fastavro cannot name a type without a namespace from within one, so for it
    such a type is copied into that namespace.
    """
    types = _Types(imported, is_for_fastavro)
    root = types.extract(schema, "")
    return types.insert(root, "") if types.is_irregular else schema


class _Use(NamedTuple):
    name: str


class _Types:
    def __init__(self, imported: Container[str], is_for_fastavro: bool) -> None:
        self.is_irregular = False
        self._imported = imported
        self._is_for_fastavro = is_for_fastavro
        self._inserted: set[str] = set()
        self._seen: set[str] = set()
        self._definitions: dict[str, dict[str, Any]] = {}

    def extract(self, node: Any, namespace: str) -> Any:
        """A copy with a use in the place of each named type."""
        if isinstance(node, list):
            return [self.extract(branch, namespace) for branch in node]
        kind = node.get("type") if isinstance(node, dict) else node
        if not isinstance(kind, str) or kind in PRIMITIVES:
            return kind if node == {"type": kind} and kind in PRIMITIVES else node
        if isinstance(node, dict) and kind in INNER:
            return node | {INNER[kind]: self.extract(node.get(INNER[kind]), namespace)}
        if isinstance(node, dict) and kind in NAMED:
            return self._define(node, namespace) if isinstance(node.get("name"), str) else node
        names = (full_name(kind, namespace), kind)
        known = next((name for name in names if name in self._seen or name in self._imported), None)
        self.is_irregular |= known != names[0] or isinstance(node, dict)
        return _Use(known or names[0])

    def _define(self, node: dict[str, Any], namespace: str) -> _Use:
        name = full_name(node["name"], node["namespace"] if isinstance(node.get("namespace"), str) else namespace)
        namespace, _, short = name.rpartition(".")
        copy = node | {"name": short, "namespace": namespace}
        self._seen.add(name)
        if isinstance(node.get("fields"), list):
            copy["fields"] = [
                field | {"type": self.extract(field.get("type"), namespace)} if isinstance(field, dict) else field
                for field in node["fields"]
            ]
        if node["type"] == "enum" and not isinstance(node.get("default", ""), str):
            self.is_irregular = True
            del copy["default"]
        if (first := self._definitions.setdefault(name, copy)) is not copy:
            self.is_irregular = True
            if _essence(first) != _essence(copy):
                raise ValueError(f"the type {name} is defined twice, and the definitions differ")
        return _Use(name)

    def insert(self, node: Any, namespace: str) -> Any:
        """Replace the first use of each type by its definition."""
        if isinstance(node, list):
            return [self.insert(branch, namespace) for branch in node]
        if isinstance(node, dict) and isinstance(node.get("type"), str) and (key := INNER.get(node["type"])):
            return node | {key: self.insert(node[key], namespace)}
        if not isinstance(node, _Use):
            return node
        name, definition = node.name, self._definitions.get(node.name)
        if self._is_for_fastavro and name in self._inserted:
            name = full_name(name, namespace)
        if definition is None or name in self._inserted:
            return name
        self._inserted.add(name)
        copy = definition | {"namespace": (namespace := name.rpartition(".")[0])}
        if isinstance(copy.get("fields"), list):
            copy["fields"] = [
                field | {"type": self.insert(field["type"], namespace)} if isinstance(field, dict) else field
                for field in copy["fields"]
            ]
        return copy


def _essence(node: Any) -> Any:
    """What Java compares of a definition or a field."""
    if not isinstance(node, dict):
        return node
    members = {key: value for key, value in node.items() if key not in ("doc", "aliases")}
    if node.get("type") == "enum":
        members.pop("default", None)
    if isinstance(node.get("fields"), list):
        members["fields"] = [_essence(field) for field in node["fields"]]
    return members
