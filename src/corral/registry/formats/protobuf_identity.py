"""Fingerprints of a Protobuf file that do not depend on its spelling.

So a descriptor finds its source text, and a schema finds the text that an earlier version of this registry printed.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
import struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, message_factory, text_encoding
from google.protobuf.message import DecodeError

from corral.registry.formats.protobuf_tree import oneof_of
from corral.schemas.protobuf_imports import CONFLUENT_META
from corral.schemas.protobuf_linking import messages_of
from corral.schemas.protobuf_syntax import FIELD_NUMBER_MAX, camel_case

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.schemas.protobuf_linking import LinkedFile

_LITERAL: Final = re.compile(r"""("(?:[^"\\]++|\\.)*+"?|(?<= )(?:0|[1-9]\d{0,6})(?![\w.]))""", re.DOTALL)
"""A string, or an integer that a float holds exactly."""


class Fingerprints(NamedTuple):
    """None covers the order of messages, which the indexes have, or ``export`` and ``local``."""

    plain: bytes
    ordered: bytes
    """Without the order of fields, of the values of enums, and of what is reserved."""
    language_features: list[str]
    """The undefined features in source text, such as those of ``pb.java``. A descriptor has only their numbers."""


def outline(linked: LinkedFile) -> int:
    """A hash of the fields and enum values of a file. It is much cheaper than the fingerprints, which imply it."""
    owners = (linked.descriptor, *linked.messages.values())
    fields = ((name, each.name, each.number) for name, message in linked.messages.items() for each in message.field)
    values = ((each.name, each.number) for owner in owners for enum in owner.enum_type for each in enum.value)
    return hash((len(owners), frozenset(fields), frozenset(values)))


def have_other_literals(text: str, other: str) -> bool:
    """Whether two printed texts differ in the values of small integers or plain strings, and in nothing else."""
    ours, theirs = _LITERAL.split(text), _LITERAL.split(other)
    changed = set(ours[1::2]) ^ set(theirs[1::2])
    return ours[::2] == theirs[::2] and bool(changed) and not any("\\" in each or each == '""' for each in changed)


def fingerprints(linked: LinkedFile, pool: Any, dropped_options: list[str]) -> Fingerprints:
    """``pool`` has the file and its imports, if the library takes them."""
    data = linked.descriptor.SerializeToString()
    file = descriptor_pb2.FileDescriptorProto.FromString(data)
    if pool is not None:
        # Only the file's own pool knows its custom options, and serializes equal ones alike.
        with contextlib.suppress(KeyError, DecodeError):
            kind = pool.FindMessageTypeByName(file.DESCRIPTOR.full_name)
            file = message_factory.GetMessageClass(kind).FromString(data)
    for name in ("dependency", "public_dependency", *(() if file.syntax in ("proto3", "editions") else ["syntax"])):
        file.ClearField(name)
    if not file.package:
        file.ClearField("package")
    features = {each for each in dropped_options if each.partition(" ")[2].startswith("features: {[")}
    others = sorted(each for each in dropped_options if each not in features)
    rest = repr([sorted({*linked.wanted} - {CONFLUENT_META}), sorted(linked.exported), others])
    if file.syntax == "editions":
        _clear_for_generators(file)

    def digest(*, is_ordered: bool) -> bytes:
        _arrange(file, file.message_type, is_ordered=is_ordered)
        return hashlib.sha256(file.SerializeToString(deterministic=True) + ascii(rest).encode()).digest()

    for owner in (file, *(message for _, message in messages_of(file))):
        for field in (*getattr(owner, "field", ()), *owner.extension):
            _respell(field)
    for method in (method for service in file.service for method in service.method):
        method.client_streaming, method.server_streaming = method.client_streaming, method.server_streaming
        method.options.SetInParent()
    return Fingerprints(digest(is_ordered=False), digest(is_ordered=True), sorted(features))


def _clear_for_generators(owner: Any) -> None:
    """Remove what only the generators of code read: the visibility of types, and features that are not defined."""
    for field, value in owner.ListFields():
        if field.name == "visibility":
            owner.ClearField(field.name)
        elif field.name == "options":
            if value.HasField("features"):
                value.features.DiscardUnknownFields()
                if not value.features.ListFields():
                    value.ClearField("features")
            if not value.SerializePartialToString():
                owner.ClearField(field.name)
        elif field.message_type is not None and hasattr(value, "append"):
            for each in value:
                _clear_for_generators(each)


def _respell(field: Any) -> None:
    """Set what a descriptor may leave out, and write a default in one way."""
    field.json_name = field.json_name or camel_case(field.name)
    field.label, field.proto3_optional = field.label, field.proto3_optional
    field.options.SetInParent()
    if not field.HasField("default_value"):
        return
    with contextlib.suppress(ValueError, OverflowError):
        if field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
            code = "f" if field.type == field.TYPE_FLOAT else "d"
            field.default_value = struct.pack(code, float(field.default_value.replace("-nan", "nan"))).hex()
        elif field.type == field.TYPE_BYTES:
            field.default_value = text_encoding.CUnescape(field.default_value).hex()


def _arrange(owner: Any, messages: Any, *, is_ordered: bool) -> None:
    owner.options.SetInParent()
    _sort(messages, lambda each: each.name)
    _sort(owner.extension, lambda each: (each.extendee, each.number))
    for enum in owner.enum_type:
        for each in (enum, *enum.value):
            each.options.SetInParent()
        for numbers in enum.reserved_range:
            # In a stored text, `max` stands for both limits.
            numbers.end = min(numbers.end, FIELD_NUMBER_MAX)
        if is_ordered:
            _sort(enum.value, lambda each: (each.number, each.name))
            _sort_reserved(enum)
    for message in messages:
        _arrange(message, message.nested_type, is_ordered=is_ordered)
        _arrange_fields(message, is_ordered=is_ordered)


def _arrange_fields(message: Any, *, is_ordered: bool) -> None:
    """A text has the members of oneofs and the groups after the other fields."""
    oneofs = {field.number: oneof_of(message, field) for field in message.field}
    _sort(
        message.field,
        lambda each: (oneofs[each.number], each.number if is_ordered else each.type == each.TYPE_GROUP),
    )
    declared = set(oneofs.values())
    for index in reversed(range(len(message.oneof_decl))):
        if message.oneof_decl[index].name not in declared:
            del message.oneof_decl[index]
    _sort(message.oneof_decl, lambda each: each.name)
    places = {each.name: index for index, each in enumerate(message.oneof_decl)}
    for field in message.field:
        field.ClearField("oneof_index")
        if oneofs[field.number]:
            field.oneof_index = places[oneofs[field.number]]
    if is_ordered:
        _sort(message.extension_range, lambda each: each.start)
        _sort_reserved(message)


def _sort_reserved(owner: Any) -> None:
    _sort(owner.reserved_range, lambda each: each.start)
    _sort(owner.reserved_name, str)


def _sort(items: Any, key: Callable[[Any], Any]) -> None:
    if len(items) > 1:
        items.sort(key=key)
