"""Turns a syntax tree into a descriptor, as Confluent's registry does. Type names stay as they were written.

The messages that maps and groups imply come after the declared ones, so a message's position is its index in Java.
"""

from __future__ import annotations

import array
import contextlib
import math
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, text_encoding, text_format

from corral.schemas import protobuf_syntax as syntax

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

_Field: Final = descriptor_pb2.FieldDescriptorProto
SCALARS: Final = {
    name.removeprefix("TYPE_").lower(): number
    for name, number in _Field.Type.items()
    if name not in ("TYPE_MESSAGE", "TYPE_ENUM", "TYPE_GROUP")
}
_LABELS: Final = {"repeated": _Field.LABEL_REPEATED, "required": _Field.LABEL_REQUIRED}
_NAMES_LENGTH_MAX: Final = 16 << 20
"""Each full name repeats those of its messages, so a small text could need gigabytes."""
_COPY_WEIGHT: Final = 16
"""Each range of an ``extensions`` statement gets a copy of its options. All copies may have 1 MiB."""


class OpenOption(NamedTuple):
    """An option that is not in the descriptor: a custom one, an unknown one, or one with a wrong value."""

    owner: Any
    """The descriptor of the field, message and so on."""
    name: str
    """The owner's full name."""
    option: syntax.Option


class NameBudget:
    """Limits the length of all full names of a file, and with it the work of looking names up."""

    def __init__(self) -> None:
        self.length = 0

    def count(self, name: str) -> str:
        """Return the name. Raises ValueError."""
        self.add(len(name))
        return name

    def add(self, length: int) -> None:
        """Count a number of characters. Raises ValueError."""
        self.length += length
        if self.length > _NAMES_LENGTH_MAX:
            raise ValueError(f"its full names and options have more than {_NAMES_LENGTH_MAX} characters")


def option_text(option: syntax.Option, resolve: Callable[[str], str] = str) -> str:
    """An option in Protobuf's text format. ``resolve`` gives the full name of an extension."""

    def show(value: syntax.Value) -> str:
        if isinstance(value, dict):
            keys = (f"[{resolve(key[1:-1])}]" if key[0] == "[" else key for key in value)
            return f"{{{' '.join(f'{key}: {show(each)}' for key, each in zip(keys, value.values(), strict=True))}}}"
        if isinstance(value, list):
            return f"[{', '.join(map(show, value))}]"
        if not isinstance(value, syntax.Word):
            return f'"{_escaped(value)}"'
        return "nan" if value == "-nan" else value

    nested = option.value
    if isinstance(nested, syntax.Word):
        # Unlike the text format, an option takes any integer for a floating-point number.
        with contextlib.suppress(ValueError):
            nested = syntax.Word(syntax.parse_integer(nested))
    for step in reversed(option.path):
        nested = {f"[{step[1:-1]}]" if step[0] == "(" else step: nested}
    return show(nested)[1:-1]


def _escaped(text: str) -> str:
    return str(text_encoding.CEscape(text.encode(errors="surrogateescape"), as_utf8=False))


class Builder:
    """Builds the descriptor of one file. Raises ValueError."""

    def __init__(self, tree: syntax.File) -> None:
        self.file = file = descriptor_pb2.FileDescriptorProto()
        self.open_options: list[OpenOption] = []
        self.implied: set[str] = set()
        """The full names of the messages that no ``message`` statement declares."""
        self.text_orders: dict[str, list[str]] = {}
        """By the name of a scope with such messages, the names of its messages in the order that protoc gives them."""
        self.option_imports = [name for kind, name in tree.imports if kind == "option"]
        self._tree = tree
        self._names = NameBudget()
        if tree.edition:
            file.syntax, file.edition = "editions", descriptor_pb2.Edition.Value(f"EDITION_{tree.edition}")
        elif tree.syntax == "proto3":
            file.syntax = tree.syntax
        if tree.package:
            file.package = tree.package
        for index, (name, kind) in enumerate({name: kind for kind, name in tree.imports}.items()):
            file.dependency.append(name)
            if kind == "public":
                file.public_dependency.append(index)
        scope = f".{tree.package}" if tree.package else ""
        self._scope(file, file.message_type, tree, scope)
        for service in tree.services:
            self._service(file.service.add(name=service.name), service, f"{scope}.{service.name}")

    def _scope(self, owner: Any, messages: Any, tree: syntax.Scope, name: str) -> None:
        self._options(owner, name, tree.options)
        for message in tree.messages:
            self._message(messages.add(name=message.name), message, f"{name}.{message.name}")
        for enum in tree.enums:
            self._enum(owner.enum_type.add(name=enum.name), enum, f"{name}.{enum.name}")
        for block in tree.extends:
            for field in block.fields:
                self._field(owner.extension, messages, field, name).extendee = block.name
        if len(tree.message_order) > len(tree.messages):
            self.text_orders[name] = tree.message_order

    def _message(self, message: Any, tree: syntax.Message, name: str) -> None:
        self._scope(message, message.nested_type, tree, self._names.count(name))
        for field in tree.fields:
            self._field(message.field, message.nested_type, field, name)
        for index, oneof in enumerate(each for each in tree.oneofs if each.fields):
            self._options(message.oneof_decl.add(name=oneof.name), f"{name}.{oneof.name}", oneof.options)
            for field in oneof.fields:
                self._field(message.field, message.nested_type, field, name).oneof_index = index
        if optional := [field for field in message.field if field.proto3_optional]:
            taken = {each.name for each in (*message.field, *message.oneof_decl)}
            for field in optional:
                oneof_name = f"_{field.name.removeprefix('_')}"
                while oneof_name in taken:
                    oneof_name = f"X{oneof_name}"
                taken.add(oneof_name)
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=oneof_name)
        _reserve(message, tree.reserved, past_end=1)
        for ranges, options in tree.extensions:
            self._names.add(_COPY_WEIGHT * (len(ranges) - 1) * sum(len(option_text(each)) for each in options))
            for first, last in ranges:
                if message.options.message_set_wire_format and last == syntax.FIELD_NUMBER_MAX:
                    end = syntax.ENUM_NUMBER_MAX
                else:
                    end = min((last or first) + 1, syntax.ENUM_NUMBER_MAX)
                self._options(message.extension_range.add(start=first, end=end), f"{name}.{first}", options)

    def _field(self, fields: Any, messages: Any, tree: syntax.Field, scope: str) -> Any:
        field = fields.add(name=tree.name, number=tree.number, label=_LABELS.get(tree.label, _Field.LABEL_OPTIONAL))
        if tree.label == "optional" and self._tree.syntax == "proto3":
            field.proto3_optional = True
        if tree.key_type:
            entry = messages.add(name=syntax.entry_name(tree.name))
            entry.options.map_entry = True
            field.label, field.type_name = _Field.LABEL_REPEATED, self._names.count(f"{scope}.{entry.name}")
            features = [option for option in tree.options if option.path[0] == "features"]
            for number, name, kind in ((1, "key", tree.key_type), (2, "value", tree.type)):
                self._field(entry.field, None, syntax.Field("", kind, name, number, features), field.type_name)
            self.implied.add(field.type_name)
        elif tree.group is not None:
            field.name, field.type, field.type_name = tree.name.lower(), _Field.TYPE_GROUP, f"{scope}.{tree.name}"
            self._message(messages.add(name=tree.name), tree.group, field.type_name)
            self.implied.add(field.type_name)
        elif tree.type in SCALARS:
            field.type = SCALARS[tree.type]
        else:
            field.type_name = tree.type
        if tree.options:
            others = [option for option in tree.options if not self._set_attribute(field, tree.type, option)]
            self._options(field, f"{scope}.{field.name}", others)
        return field

    def _set_attribute(self, field: Any, kind: str, option: syntax.Option) -> bool:
        """Set what only looks like an option. Java's serializer writes some defaults without their quotes."""
        path, value = option
        if not isinstance(value, str) or len(path) > 1:
            return False
        if path[0] == "json_name":
            field.json_name = _as_text(value)
        elif path[0] != "default" or self._tree.syntax == "proto3":
            return False
        elif kind == "bytes":
            field.default_value = _escaped(value)
        else:
            field.default_value = _as_text(value)
            is_float = kind in ("float", "double")
            if kind in SCALARS and kind != "string":
                with contextlib.suppress(ValueError):
                    number = syntax.parse_integer(value)
                    field.default_value = "-0" if is_float and not number and value[0] == "-" else str(number)
            if is_float:
                field.default_value = _within_range(field.default_value, kind)
        return True

    def _enum(self, enum: Any, tree: syntax.Enum, name: str) -> None:
        self._options(enum, name, tree.options)
        # A normalized text has negative values first, and in proto3 the library requires 0 there.
        is_proto3 = self._tree.syntax == "proto3"
        for constant in sorted(tree.constants, key=lambda each: is_proto3 and each.number != 0):
            value = enum.value.add(name=constant.name, number=constant.number)
            self._options(value, f"{name}.{constant.name}", constant.options)
        _reserve(enum, tree.reserved, past_end=0)

    def _service(self, service: Any, tree: syntax.Service, name: str) -> None:
        self._options(service, name, tree.options)
        for each in tree.methods:
            method = service.method.add(name=each.name, input_type=each.request, output_type=each.response)
            if each.streams[0]:
                method.client_streaming = True
            if each.streams[1]:
                method.server_streaming = True
            self._options(method, f"{name}.{each.name}", each.options)

    def _options(self, owner: Any, name: str, options: Iterable[syntax.Option]) -> None:
        self._names.count(name)
        for option in (part for each in options for part in _split_features(each)):
            self._names.add(sum(map(len, option.path)) + len(name) * _count_extensions(option))
            is_feature = option.path[0] == "features"
            if not option.is_custom and (self._tree.edition or not is_feature):
                with contextlib.suppress(text_format.ParseError, ValueError):
                    owner.options.MergeFrom(text_format.Merge(option_text(option), type(owner.options)()))
                    continue
                if is_feature:
                    raise ValueError(f"{option_text(option)[:200]} is not known, and records may depend on it")
            self.open_options.append(OpenOption(owner, self._names.count(name), option))


def _count_extensions(option: syntax.Option) -> int:
    """How many names of extensions an option has. Each is looked up in all scopes around its owner."""
    count, pending = sum(step[0] == "(" for step in option.path), [option.value]
    while pending:
        if isinstance(value := pending.pop(), dict):
            count += sum(key[0] == "[" for key in value)
            pending += value.values()
        elif isinstance(value, list):
            pending += value
    return count


def _split_features(option: syntax.Option) -> Iterator[syntax.Option]:
    """One option for each feature. Those of a language, such as ``pb.java``, are dropped without the others."""
    path, value = option
    if path[0] != "features" or not isinstance(value, dict):
        yield option
        return
    for key, each in value.items():
        yield from _split_features(syntax.Option((*path, f"({key[1:-1]})" if key[0] == "[" else key), each))


def _within_range(number: str, kind: str) -> str:
    """Infinity or 0 for a default that is too large or too small, as from protoc. The library would refuse it."""
    with contextlib.suppress(ValueError, ArithmeticError):
        (rounded,) = array.array(kind[0], [float(number)])
        if abs(rounded) in (0, math.inf) and rounded != Decimal(number):
            return repr(rounded)
    return number


def _as_text(value: str) -> str:
    return value.encode(errors="surrogateescape").decode(errors="replace")


def _reserve(owner: Any, statements: list[list[syntax.Range | str]], past_end: int) -> None:
    for statement in statements:
        for item in statement:
            if isinstance(item, str):
                owner.reserved_name.append(_as_text(item))
            else:
                last = item.first if item.last is None else item.last
                owner.reserved_range.add(start=item.first, end=min(last + past_end, syntax.ENUM_NUMBER_MAX))
