"""Turns a descriptor into the syntax tree that Confluent's registry makes of it.

The entries of maps stay messages, because the clients that send descriptors count them. Of the custom options only
Confluent's own remain.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from google.protobuf import descriptor_pb2, empty_pb2, text_encoding
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from corral.schemas import protobuf_syntax as syntax
from corral.schemas.protobuf_descriptors import SCALARS
from corral.schemas.protobuf_imports import META_EXTENSION, META_OPTIONS
from corral.schemas.protobuf_linking import package_of
from corral.schemas.protobuf_syntax import Option, Range, Word

if TYPE_CHECKING:
    from collections.abc import Iterable

_TYPE_NAMES: Final[dict[int, str]] = {
    number: name.removeprefix("TYPE_").lower() for name, number in descriptor_pb2.FieldDescriptorProto.Type.items()
}
_OPTION_ORDER: Final = (
    *("java_package", "java_outer_classname", "java_multiple_files", "java_generate_equals_and_hash"),
    *("java_string_check_utf8", "optimize_for", "go_package", "cc_generic_services", "java_generic_services"),
    *("py_generic_services", "no_standard_descriptor_accessor", "allow_alias", "ctype", "packed", "jstype"),
    *("deprecated", "cc_enable_arenas", "objc_class_prefix", "csharp_namespace", "swift_prefix", "php_class_prefix"),
    *("php_namespace", "php_metadata_namespace", "ruby_package", "map_entry", "idempotency_level", "debug_redact"),
    *("retention", "targets", "edition_defaults", "declaration", "features", "feature_support", "verification"),
)
_RULE_KEYS: Final = {1: "name", 2: "doc", 3: "expr", 4: "sql"}


def scalar_name(field: Any) -> str:
    """Such as int32; for other fields message, group or enum."""
    return _TYPE_NAMES[field.type]


def oneof_of(message: Any, field: Any) -> str:
    """The name of the field's oneof. Empty if it has none, or only the one that ``optional`` implies."""
    is_member = field.HasField("oneof_index") and not field.proto3_optional
    return str(message.oneof_decl[field.oneof_index].name) if is_member else ""


def tree_of(file: Any) -> syntax.File:
    """The tree of a file's descriptor. Raises ValueError."""
    tree = syntax.File(package=file.package)
    if file.syntax == "editions":
        tree.edition = descriptor_pb2.Edition.Name(file.edition).removeprefix("EDITION_")
    else:
        tree.syntax = file.syntax
    kinds = dict.fromkeys(file.weak_dependency, "weak") | dict.fromkeys(file.public_dependency, "public")
    tree.imports = [syntax.Import(kinds.get(index, ""), name) for index, name in enumerate(file.dependency)]
    try:
        _Scope(tree, file.message_type, package_of(file)).fill(tree, file)
        for service in file.service:
            tree.services.append(syntax.Service(service.name, [*map(_method, service.method)], _options(service)))
    except (DecodeError, LookupError, TypeError) as error:
        raise ValueError(f"its descriptor is not valid: {error}") from None
    return tree


class _Scope:
    """A file or a message."""

    def __init__(self, file: syntax.File, messages: Iterable[Any], name: str) -> None:
        self._file = file
        self._name = name
        self._messages = {f"{name}.{each.name}": each for each in messages}
        self._groups: set[str] = set()

    def fill(self, tree: syntax.Scope, owner: Any) -> None:
        """Call it after all fields were made, because they tell which messages are groups."""
        extended: dict[str, list[syntax.Field]] = {}
        for field in owner.extension:
            extended.setdefault(field.extendee, []).append(self._field(field))
        tree.extends = [syntax.Block(name, fields) for name, fields in extended.items()]
        tree.options, tree.enums = _options(owner), [*map(_enum, owner.enum_type)]
        for name, message in reversed(self._messages.items()):
            if name not in self._groups:
                tree.messages.append(self._message(message, name))
            elif tree.messages:
                # The client counts a group, and Java counts only messages. This one keeps the later indexes right.
                tree.messages.append(syntax.Message(f"{message.name}_Group"))
        tree.messages.reverse()

    def _message(self, message: Any, name: str) -> syntax.Message:
        scope, tree = _Scope(self._file, message.nested_type, name), syntax.Message(message.name)
        oneofs = {each.name: syntax.Block(each.name, [], _options(each)) for each in message.oneof_decl}
        for field in message.field:
            oneof = oneof_of(message, field)
            (oneofs[oneof] if oneof else tree).fields.append(scope._field(field, has_label=not oneof))
        tree.oneofs = [each for each in oneofs.values() if each.fields]
        tree.reserved = _reserved(message, past_end=1)
        tree.extensions = [syntax.Extensions([_range(each, 1)], _options(each)) for each in message.extension_range]
        scope.fill(tree, message)
        return tree

    def _field(self, field: Any, *, has_label: bool = True) -> syntax.Field:
        is_proto2 = self._file.syntax != "proto3" and not self._file.edition
        label = "optional" if is_proto2 or field.proto3_optional else ""
        label = {field.LABEL_REPEATED: "repeated", field.LABEL_REQUIRED: "required"}.get(field.label, label)
        kind, options = field.type_name or scalar_name(field), _options(field)
        if field.HasField("default_value"):
            options.append(Option(("default",), _default(field.default_value, kind)))
        if field.HasField("json_name"):
            options.append(Option(("json_name",), field.json_name))
        tree = syntax.Field(label * has_label, kind, field.name, field.number, options)
        if field.type == field.TYPE_GROUP and is_proto2:
            if kind in self._groups:
                raise ValueError(f"two fields have the group {kind}")
            self._groups.add(kind)
            tree.group = self._message(self._messages[kind], kind)
            tree.type, tree.name = "group", tree.group.name
        return tree


def _default(value: str, kind: str) -> str:
    if kind == "bytes":
        return _as_string(text_encoding.CUnescape(value))
    # The parser of Java's clients refuses a plus sign in an exponent.
    return value if kind == "string" else Word(value.replace("+", "") if kind in SCALARS else value)


def _as_string(data: bytes) -> str:
    return data.decode("ascii", "surrogateescape")


def _enum(enum: Any) -> syntax.Enum:
    constants = [syntax.Constant(each.name, each.number, _options(each)) for each in enum.value]
    return syntax.Enum(enum.name, constants, _options(enum), _reserved(enum, past_end=0))


def _method(method: Any) -> syntax.Method:
    streams = method.client_streaming, method.server_streaming
    return syntax.Method(method.name, method.input_type, method.output_type, streams, _options(method))


def _range(numbers: Any, past_end: int) -> Range:
    last = numbers.end - past_end
    return Range(numbers.start, None if last == numbers.start else last)


def _reserved(owner: Any, past_end: int) -> list[list[Range | str]]:
    return [[item] for item in [*(_range(each, past_end) for each in owner.reserved_range), *owner.reserved_name]]


def _options(owner: Any) -> list[Option]:
    if not owner.HasField("options"):
        return []
    members = _members(owner.options)
    members.pop("uninterpreted_option", None)
    names = [name for name in _OPTION_ORDER if name in members] + [
        name for name in members if name not in _OPTION_ORDER
    ]
    options: list[Option] = []
    for name in names:
        value = members[name]
        options += (Option((name,), each) for each in (value if isinstance(value, list) else [value]))
    kind = META_OPTIONS.get(owner.options.DESCRIPTOR.name.removesuffix("Options"))
    parts = (data for number, data in _raw_fields(owner.options.SerializeToString()) if number == META_EXTENSION)
    if kind and (meta := _meta(b"".join(parts))):
        options.append(Option((f"(confluent.{kind}_meta)",), meta))
    return options


def _members(message: Any) -> dict[str, syntax.Value]:
    def value_of(field: Any, value: Any) -> syntax.Value:
        if field.message_type is not None:
            return _members(value)
        if field.enum_type is not None:
            return Word(field.enum_type.values_by_number[value].name)
        return value if isinstance(value, str) else Word(str(value).lower())

    return {
        field.name: [value_of(field, each) for each in value] if hasattr(value, "append") else value_of(field, value)
        for field, value in sorted(message.ListFields(), key=lambda each: each[0].name != "edition")
        if not field.is_extension
    }


def _raw_fields(data: bytes) -> list[tuple[int, bytes]]:
    """The strings and messages within a message, with their numbers."""
    fields = UnknownFieldSet(empty_pb2.Empty.FromString(data))
    return [(each.field_number, each.data) for each in fields if isinstance(each.data, bytes)]


def _meta(data: bytes) -> dict[str, syntax.Value]:
    """The message ``confluent.Meta``. Its parameters keep their order, which a parsed map would lose."""
    doc = ""
    lists: dict[str, list[syntax.Value]] = {"params": [], "tags": [], "rules": []}
    for number, content in _raw_fields(data):
        if number == 1:
            doc = content.decode()
        elif number == 2:
            key, value = (dict(_raw_fields(content)).get(each, b"").decode() for each in (1, 2))
            is_value_first = key in ("precision", "scale")
            lists["params"].append({"value": value, "key": key} if is_value_first else {"key": key, "value": value})
        elif number == 3:
            lists["tags"].append(content.decode())
        elif number == 4:
            texts = _raw_fields(content)
            lists["rules"].append({_RULE_KEYS[each]: text.decode() for each, text in texts if each in _RULE_KEYS})
    members: dict[str, syntax.Value] = {"doc": doc, **lists}
    return {key: value for key, value in members.items() if value}
