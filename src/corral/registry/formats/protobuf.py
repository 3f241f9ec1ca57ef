"""Protobuf: source text or a descriptor in Base64, and the changes that keep the wire format readable."""

from __future__ import annotations

import base64
import contextlib
import re
from collections import ChainMap
from typing import TYPE_CHECKING, Any, Final, Self

from corral.registry.formats.base import NAMES_MAX, Comparison, Parsed, Problem, Source
from corral.registry.formats.caching import cached_property
from corral.registry.formats.protobuf_checks import find_objection
from corral.registry.formats.protobuf_identity import Fingerprints, fingerprints, have_other_literals, outline
from corral.registry.formats.protobuf_normal import normalize_tree
from corral.registry.formats.protobuf_text import print_file
from corral.registry.formats.protobuf_tree import oneof_of, scalar_name, tree_of
from corral.registry.records import PROTOBUF
from corral.schemas.protobuf_indexes import list_messages, without_entries
from corral.schemas.protobuf_linking import Linker, read_descriptor
from corral.schemas.protobuf_parser import parse_proto
from corral.schemas.protobuf_syntax import Import

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.registry.formats.base import Rules
    from corral.schemas.protobuf_syntax import File

_MAIN: Final = "(schema)"
_PRINTED: Final = re.compile(r'(?:syntax|edition) = "\w+";\n(?>(?:[^"/\r\t]++|"(?:[^"\\]++|\\.)*+")*)(?<=\n)')
"""A text without comments, as a registry prints it."""
_SAME_ENCODING: Final = {
    **dict.fromkeys(("int64", "uint32", "uint64", "bool", "enum"), "int32"),
    "sint64": "sint32",
    "bytes": "string",
    "sfixed32": "fixed32",
    "sfixed64": "fixed64",
}


class ProtobufSchema(Parsed):
    """Either form of a schema is stored as source text."""

    def __init__(self, source: Source) -> None:
        self._source_text = source.text
        self._linked = linked = Linker(dict(source.imports)).link(_MAIN, source.text)
        self._imports = dict(source.imports)
        self.file, self.own = linked.descriptor, linked.messages
        self._files = linked.with_imports()
        self.messages = ChainMap(*(file.messages for file in reversed(self._files)))
        self.indexes: dict[tuple[int, ...], str] = list_messages(self.file, linked.implied)
        declared = [message for message in self.own.values() if not message.options.map_entry]
        fields = [each for one in declared for each in one.field if each.type != each.TYPE_GROUP]
        self.names = [each.name for each in (*self.file.enum_type, *declared, *fields)[-NAMES_MAX:]]
        self.size = 10 * len(source.text) + 2 * linked.names.length
        self._serialized: str | None = None

    def _tree(self) -> File:
        descriptor = read_descriptor(self._source_text)
        return parse_proto(self._source_text) if descriptor is None else tree_of(descriptor)

    @cached_property
    def text(self) -> str:
        """See the base class."""
        return print_file(self._tree())

    @cached_property
    def normalized(self) -> str:
        """See the base class."""
        return print_file(normalize_tree(parse_proto(self.text), self._files))

    @cached_property
    def _outline(self) -> int:
        return outline(self._linked)

    @cached_property
    def _complete(self) -> tuple[Fingerprints, bytes]:
        """What needs the custom options: the fingerprints, and the descriptor for clients."""
        return self._link_options(self._source_text)

    @cached_property
    def _bare_fingerprint(self) -> bytes:
        """The fingerprint without the custom options that the text of a descriptor lacks."""
        return self._link_options(self.text, only_confluents=True)[0].ordered

    def _link_options(self, text: str, *, only_confluents: bool = False) -> tuple[Fingerprints, bytes]:
        linked, pool = Linker(self._imports).link(_MAIN, text, keeps_options=True), None
        with contextlib.suppress(ValueError):
            pool = linked.make_pool()
        dropped = linked.add_custom_options(pool, only_confluents=only_confluents)
        linked.descriptor.name = "default"
        return fingerprints(linked, pool, dropped), linked.descriptor.SerializeToString()

    @property
    def identity(self) -> object:
        """See the base class."""
        return self._complete[0].plain, self._complete[0].language_features, self.indexes

    def verify(self) -> None:
        """See the base class."""
        if self._serialized is not None:
            return
        self.objection = find_objection(self._linked)
        if not self._linked.is_source:
            # A descriptor can express what source text cannot, and the text is what Java's clients get.
            self.objection = self.objection or find_objection(Linker(self._imports).link(_MAIN, self.text))
        serialized, _ = self._complete[1], self.normalized
        self._serialized = base64.b64encode(serialized).decode()

    def is_stored_as(self, stored: Self, *, normalize: bool) -> bool:
        """The stored text must also give each message the index that the client writes."""
        # The fingerprints of all versions would take seconds.
        if self._outline != stored._outline or have_other_literals(self.text, stored._source_text):
            return False
        if self._linked.option_imports and stored._linked.is_source and not stored._linked.option_imports:
            stored = stored._with_option_imports(self._linked.option_imports)
        ours, theirs = self._complete[0], stored._complete[0]
        if self._linked.is_source and ours.language_features != theirs.language_features:
            return False
        if not normalize:
            return ours.plain == theirs.plain and self.indexes == stored.indexes
        # With `normalize`, Java's serializer counts no entries of maps. The clients that send descriptors still do.
        is_counted_alike = stored.indexes == without_entries(self.indexes) or (
            stored.indexes == self.indexes and not self._linked.is_source
        )
        return is_counted_alike and ours.ordered == theirs.ordered

    def _with_option_imports(self, names: list[str]) -> Self:
        """This schema with ``import option`` statements, which earlier versions of this registry did not print."""
        tree = self._tree()
        tree.imports += (Import("option", name) for name in names)
        return type(self)(Source(PROTOBUF, print_file(tree), tuple(self._imports.items())))

    def is_equivalent(self, other: Self) -> bool:
        """Custom options do not count, because only earlier versions of this registry kept those of a descriptor.

        Confluent's own options count, because its converters take logical types from them.
        """
        return super().is_equivalent(other) or (
            self.indexes == other.indexes and self._bare_fingerprint == other._bare_fingerprint
        )

    def former_text(self, *, normalize: bool) -> str | None:
        """It cannot be computed, but the given text may be one."""
        text = self._source_text
        return text if not normalize and _PRINTED.fullmatch(text) else None

    def formatted(self, name: str) -> str | None:
        """See the base class."""
        return self._serialized if name == "serialized" else None

    def local_name(self, name: str) -> str:
        """A message's name without the package, which does not count when the message moves to another file."""
        package = next(file.descriptor.package for file in reversed(self._files) if name in file.messages)
        return name[1:].removeprefix(f"{package}.")

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> Iterable[Problem]:
        """See the base class."""
        ours, theirs = self.file.package, writer.file.package
        if ours != theirs:
            yield Problem("package", "PACKAGE_CHANGED", f"it is '{ours}' for the reader, but '{theirs}' for the writer")
            return
        comparison = _Messages(self, writer)
        for name, message in writer.own.items():
            if message.options.map_entry:
                continue
            if name in self.own:
                yield from comparison.run(self.own[name], message, name[1:])
            else:
                yield Problem(name[1:], "MESSAGE_REMOVED", "the reader lacks this message")


class _Messages(Comparison[Any]):
    def __init__(self, reader: ProtobufSchema, writer: ProtobufSchema) -> None:
        super().__init__()
        self._reader = reader
        self._writer = writer

    def differences(self, reader: Any, writer: Any) -> Rules:
        read, written = ({field.number: field for field in message.field} for message in (reader, writer))
        for number, field in (written | read).items():
            ours, theirs = read.get(number), written.get(number)
            if ours is not None and theirs is not None:
                if ours.type != theirs.type or ours.label != theirs.label or ours.type_name:
                    yield from self._field(ours, theirs, f".{field.name}")
            elif field.label == field.LABEL_REQUIRED:
                side, change = ("writer", "REMOVED") if ours is None else ("reader", "ADDED")
                yield Problem(f".{field.name}", f"REQUIRED_FIELD_{change}", f"only the {side} has this required field")
        ours, theirs = _oneofs(reader), _oneofs(writer)
        for name, numbers in theirs.items():
            # A oneof may go as a whole. Its name is not on the wire, so a new name does not excuse a missing field.
            if name in ours or any(number in read for number in numbers):
                for number in sorted(number for number in numbers if number not in read):
                    reason = f"the reader lacks this field of the oneof {name}"
                    yield Problem(f".{written[number].name}", "ONEOF_FIELD_REMOVED", reason)
        for name, numbers in ours.items():
            # The writer can set fields of different origins together, and the reader would keep only one.
            shared = [written[number] for number in sorted(numbers) if number in written]
            if len({oneof_of(writer, field) or field.number for field in shared}) > 1:
                code = "FIELD_MOVED_TO_EXISTING_ONEOF" if name in theirs else "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
                names = ", ".join(field.name for field in shared)
                yield Problem(f".{name}", code, f"the writer can set several of {names} at once")

    def _field(self, ours: Any, theirs: Any, step: str) -> Rules:
        read, written = (_SAME_ENCODING.get(name, name) for name in map(scalar_name, (ours, theirs)))
        reason = " cannot be read as ".join(field.type_name[1:] or scalar_name(field) for field in (theirs, ours))
        if read != written:
            code = "FIELD_KIND_CHANGED" if "message" in (read, written) else "FIELD_SCALAR_KIND_CHANGED"
            yield Problem(step, code, reason)
        elif read in ("message", "group"):
            reader, writer = self._reader.messages[ours.type_name], self._writer.messages[theirs.type_name]
            are_maps = reader.options.map_entry and writer.options.map_entry
            if not are_maps and self._reader.local_name(ours.type_name) != self._writer.local_name(theirs.type_name):
                yield Problem(step, "FIELD_NAMED_TYPE_CHANGED", reason)
            elif (
                writer.options.map_entry
                or ours.type_name != theirs.type_name
                or theirs.type_name not in self._writer.own
            ):
                yield from self.compare(reader, writer, step)
        elif read != "string" and (ours.label == ours.LABEL_REPEATED) != (theirs.label == ours.LABEL_REPEATED):
            yield Problem(step, "FIELD_NUMERIC_LABEL_CHANGED", "this number is repeated on only one side")
        if ours.label == ours.LABEL_REQUIRED != theirs.label:
            yield Problem(step, "REQUIRED_FIELD_ADDED", "only the reader requires this field")


def _oneofs(message: Any) -> dict[str, set[int]]:
    numbers: dict[str, set[int]] = {}
    for field in message.field if message.oneof_decl else ():
        if name := oneof_of(message, field):
            numbers.setdefault(name, set()).add(field.number)
    return numbers
