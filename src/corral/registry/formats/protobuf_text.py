"""Prints a syntax tree in the layout of Confluent's registry, which finds schemas and computes GUIDs by this text.

It differs only where that layout loses something: a weak import, an edition, a bytes default, or an escaped byte.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.schemas.protobuf_syntax import FIELD_NUMBER_MAX, Word

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.schemas import protobuf_syntax as syntax

_ESCAPES: Final = {
    **{ord(raw): f"\\{letter}" for raw, letter in zip("\a\b\f\n\r\t\v\\'\"", "abfnrtv\\'\"", strict=True)},
    **{0xDC00 + byte: f"\\{byte:o}" for byte in range(0x80, 0x100)},
    0: "\\000",
}
_LAST_OPTIONS: Final[dict[tuple[str, ...], int]] = {("default",): 1, ("json_name",): 2}
_IMPORT_KINDS: Final = ("", "public", "weak", "option")


def print_file(file: syntax.File) -> str:
    """The source text, without comments."""
    return _Printer(has_edition=bool(file.edition)).file(file)


class _Printer:
    def __init__(self, *, has_edition: bool) -> None:
        self._has_edition = has_edition

    def file(self, file: syntax.File) -> str:
        head = f'syntax = "{file.syntax}";\n' if file.syntax else f'edition = "{file.edition}";\n' * self._has_edition
        imports = sorted(file.imports, key=lambda each: _IMPORT_KINDS.index(each.kind))
        paragraphs = (
            [f"import {f'{kind} '.lstrip()}{_quoted(name)};\n" for kind, name in imports],
            _statements(file.options),
            self._types(file),
            [self._block("extend", block) for block in file.extends],
            [_service(service) for service in file.services],
        )
        body = "".join(f"\n{''.join(items)}" for items in paragraphs if items)
        return head + f"package {file.package};\n" * bool(file.package) + body

    def _types(self, scope: syntax.Scope) -> list[str]:
        """The order of messages stays, because records name their message by its index."""
        messages = [self._message(f"{each.visibility} message {each.name}".lstrip(), each) for each in scope.messages]
        return messages + [self._enum(each) for each in scope.enums]

    def _message(self, head: str, message: syntax.Message) -> str:
        return _braces(
            head,
            self._reserved(message.reserved),
            _statements(message.options),
            [self._field(field) for field in message.fields if field.group is None],
            [self._block("oneof", block) for block in message.oneofs],
            [self._field(field) for field in message.fields if field.group is not None],
            [
                f"extensions {', '.join(map(_range, ranges))}{_bracketed(options)};\n"
                for ranges, options in message.extensions
            ],
            [self._block("extend", block) for block in message.extends],
            self._types(message),
        )

    def _block(self, keyword: str, block: syntax.Block) -> str:
        return _braces(
            f"{keyword} {block.name}",
            _statements(block.options),
            [self._field(field) for field in block.fields if field.group is None],
            [self._field(field) for field in block.fields if field.group is not None],
        )

    def _field(self, field: syntax.Field) -> str:
        kind = f"map<{field.key_type}, {field.type}>" if field.key_type else field.type
        options = field.options
        if not field.has_sorted_options:
            options = sorted(options, key=lambda option: _LAST_OPTIONS.get(option.path, 0))
        head = f"{field.label} {kind} {field.name} = {field.number}{_bracketed(options)}".lstrip()
        return f"{head};\n" if field.group is None else self._message(head, field.group)

    def _enum(self, enum: syntax.Enum) -> str:
        constants = [f"{name} = {number}{_bracketed(options)};\n" for name, number, options in enum.constants]
        items = self._reserved(enum.reserved) + _statements(enum.options) + constants
        return _braces(f"{enum.visibility} enum {enum.name}".lstrip(), items)

    def _reserved(self, statements: list[list[syntax.Range | str]]) -> list[str]:
        def show(item: syntax.Range | str) -> str:
            if not isinstance(item, str):
                return _range(item)
            return item if self._has_edition and item.isidentifier() else _quoted(item)

        return [f"reserved {', '.join(map(show, items))};\n" for items in statements]


def _service(service: syntax.Service) -> str:
    methods = []
    for name, request, response, (streams_in, streams_out), options in service.methods:
        head = f"rpc {name} ({'stream ' * streams_in}{request}) returns ({'stream ' * streams_out}{response})"
        methods.append(f"{_braces(head, _statements(options))[:-1] if options else head};\n")
    return _braces(f"service {service.name}", _statements(service.options), methods)


def _range(numbers: syntax.Range) -> str:
    first, last = numbers
    return str(first) if last is None else f"{first} to {'max' if last >= FIELD_NUMBER_MAX else last}"


def _statements(options: list[syntax.Option]) -> list[str]:
    return [f"option {_option(option)};\n" for option in options]


def _bracketed(options: list[syntax.Option]) -> str:
    return f" {_short_list([*map(_option, options)])}" if options else ""


def _option(option: syntax.Option) -> str:
    path, value = option
    return f"{'.'.join(path)} = {_short_list([*map(_value, value)]) if isinstance(value, list) else _value(value)}"


def _value(value: syntax.Value) -> str:
    if isinstance(value, dict):
        return _lines("{", (f"{key}: {_value(each)}" for key, each in value.items()), "}")
    if isinstance(value, list):
        return _lines("[", map(_value, value), "]")
    return value if isinstance(value, Word) else _quoted(value)


def _short_list(items: list[str]) -> str:
    return f"[{items[0]}]" if len(items) == 1 else _lines("[", items, "]")


def _lines(opening: str, items: Iterable[str], closing: str) -> str:
    text = ",\n".join(items)
    return f"{opening}\n" + _indented(text and f"{text}\n") + closing


def _braces(head: str, *paragraphs: list[str]) -> str:
    return f"{head} {{" + "".join(f"\n{_indented(''.join(items))}" for items in paragraphs if items) + "}\n"


def _indented(lines: str) -> str:
    """Empty lines are indented, too."""
    return lines and "  " + lines[:-1].replace("\n", "\n  ") + "\n"


def _quoted(text: str) -> str:
    return f'"{text.translate(_ESCAPES)}"'
