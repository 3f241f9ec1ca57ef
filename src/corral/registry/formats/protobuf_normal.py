"""Normalizes a syntax tree as Confluent's registry does: full names, sorted members, and one spelling of options."""

from __future__ import annotations

import contextlib
import itertools
import math
import re
from collections import ChainMap
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from corral.registry.formats.protobuf_tree import scalar_name
from corral.schemas.protobuf_descriptors import SCALARS
from corral.schemas.protobuf_linking import find_name
from corral.schemas.protobuf_syntax import Block, Extensions, Option, Range, Word, parse_integer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.schemas import protobuf_syntax as syntax
    from corral.schemas.protobuf_linking import LinkedFile


def normalize_tree(tree: syntax.File, files: Sequence[LinkedFile]) -> syntax.File:
    """Change a tree, and return it. ``files`` are its linked imports and, last, its own file."""
    normalizer, package = _Normalizer(files, sorts_enums=not tree.edition), f".{tree.package}" if tree.package else ""
    tree.syntax = tree.syntax.replace("proto2", "")
    tree.imports = sorted(set(tree.imports))
    normalizer.scope(tree, package)
    for service in tree.services:
        service.options[:] = normalizer.options(service.options, package)
        service.methods[:] = [
            method._replace(
                request=normalizer.type(method.request, package),
                response=normalizer.type(method.response, package),
                options=normalizer.options(method.options, package),
            )
            for method in service.methods
        ]
    return tree


class _Normalizer:
    def __init__(self, files: Sequence[LinkedFile], *, sorts_enums: bool) -> None:
        """Confluent's registry sorts the values of enums, but has no editions, where the first one must stay."""
        self._sorts_enums = sorts_enums
        self._messages = ChainMap(*(file.messages for file in reversed(files)))
        self._visible = {
            name for file in files[-1].with_imports(only_visible=True) for name in (*file.messages, *file.enums)
        }
        self._extensions = {name: field for file in files for name, field in file.extensions.items()}

    def type(self, name: str, scope: str) -> str:
        return name if name in SCALARS else find_name(name, scope, self._visible) or name

    def _entry(self, name: str) -> Any:
        """The message with this full name, if it is the entry of a map."""
        message = self._messages.get(name)
        return message if message is not None and message.options.map_entry and len(message.field) == 2 else None

    def scope(self, tree: syntax.Scope, scope: str) -> None:
        tree.options = self.options(tree.options, scope)
        tree.messages = [each for each in tree.messages if self._entry(f"{scope}.{each.name}") is None]
        for message in tree.messages:
            self._message(message, f"{scope}.{message.name}")
        for enum in tree.enums:
            inner = f"{scope}.{enum.name}"
            enum.options, enum.reserved = self.options(enum.options, inner), _reserved(enum.reserved)
            constants = (each._replace(options=self.options(each.options, inner)) for each in enum.constants)
            enum.constants = list(constants)
            if self._sorts_enums:
                enum.constants.sort(key=lambda each: (each.number, each.name))
        extended: dict[str, list[syntax.Field]] = {}
        for block in tree.extends:
            extended.setdefault(self.type(block.name, scope), []).extend(block.fields)
        tree.extends = [Block(name, self._fields(fields, scope)) for name, fields in extended.items() if fields]

    def _message(self, message: syntax.Message, scope: str) -> None:
        self.scope(message, scope)
        message.reserved = _reserved(message.reserved)
        message.fields = self._fields(message.fields, scope)
        oneofs = (
            Block(each.name, self._fields(each.fields, scope), self.options(each.options, scope))
            for each in message.oneofs
            if each.fields
        )
        message.oneofs = sorted(oneofs, key=lambda each: each.fields[0].number)
        single = (
            Extensions([_range(each)], self.options(options, scope))
            for ranges, options in message.extensions
            for each in ranges
        )
        message.extensions = sorted(single, key=lambda each: each.ranges[0].first)

    def _fields(self, fields: list[syntax.Field], scope: str) -> list[syntax.Field]:
        for field in fields:
            field.options, field.has_sorted_options = self.options(field.options, scope), True
            if field.group is not None:
                self._message(field.group, f"{scope}.{field.name}")
                continue
            field.type = self.type(field.type, scope)
            if not field.key_type and (entry := self._entry(field.type)) is not None:
                field.key_type, field.type = (each.type_name or scalar_name(each) for each in entry.field)
            field.label = "" if field.key_type else field.label
        return sorted(fields, key=lambda field: field.number)

    def options(self, options: list[Option], scope: str) -> list[Option]:
        """Sorted by name. The parts of a defined option become one message."""
        result: list[Option] = []
        named = sorted((self._named(option, scope) for option in options), key=lambda each: each[0])
        for name, group in itertools.groupby(named, key=lambda each: each[0]):
            parts, field = [option for _, option in group], self._extensions.get(f".{name}")
            if field is not None and field.label != field.LABEL_REPEATED:
                parts = [_merged(parts)]
            result += (Option(path, self._top_value(value, scope)) for path, value in parts)
        return result

    def _named(self, option: Option, scope: str) -> tuple[str, Option]:
        (first, *steps), value = option
        if first[0] != "(":
            return ".".join(option.path), option
        if (name := find_name(first[1:-1], scope, self._extensions)) is None:
            return first[1:-1], option
        for step in reversed(steps):
            value = {f"[{step[1:-1]}]" if step[0] == "(" else step: value}
        return name[1:], Option((f"({name[1:]})",), value)

    def _top_value(self, value: syntax.Value, scope: str) -> syntax.Value:
        return [self._value(each, scope) for each in value] if isinstance(value, list) else self._value(value, scope)

    def _value(self, value: syntax.Value, scope: str) -> syntax.Value:
        if isinstance(value, list):
            items = [self._value(each, scope) for each in value]
            return items[0] if len(items) == 1 else items
        if not isinstance(value, dict):
            return _number(value) if isinstance(value, Word) else value
        members: dict[str, syntax.Value] = {}
        for key, each in value.items():
            name = find_name(key[1:-1], scope, self._extensions) if key[0] == "[" else None
            if each != []:
                members.setdefault(key if name is None else f"[{name[1:]}]", self._value(each, scope))
        return dict(sorted(members.items()))


def _merged(parts: list[Option]) -> Option:
    """The last option. A message gets the members of the messages before it."""
    members: dict[str, list[syntax.Value]] = {}
    for _, value in parts:
        if isinstance(value, dict):
            for key, each in value.items():
                members.setdefault(key, []).append(each)
        else:
            members.clear()
    return parts[-1]._replace(value={key: _joined(members[key]) for key in members} or parts[-1].value)


def _joined(values: list[syntax.Value]) -> syntax.Value:
    if len(values) == 1:
        return values[0]
    items = (each for value in values for each in (value if isinstance(value, list) else [value]))
    return list({repr(each): each for each in items}.values())


def _number(word: Word) -> Word:
    """A number without an exponent. Confluent's registry also rounds it to three decimals, which changes a default."""
    with contextlib.suppress(ValueError):
        return Word(parse_integer(word))
    if re.fullmatch(r"-?\d[\d.]*(?:[eE]-?\d{1,3})?", word):
        with contextlib.suppress(ValueError):
            if math.isfinite(number := float(word)):
                return Word(f"{Decimal(repr(number)).normalize():f}")
    return word


def _range(numbers: Range) -> Range:
    return Range(numbers.first) if numbers.first == numbers.last else numbers


def _reserved(statements: list[list[Range | str]]) -> list[list[Range | str]]:
    items = [item for statement in statements for item in statement]
    ranges = sorted((_range(item) for item in items if isinstance(item, Range)), key=lambda each: each.first)
    ordered: list[Range | str] = [*ranges, *sorted(item for item in items if isinstance(item, str))]
    return [[item] for item in ordered]
