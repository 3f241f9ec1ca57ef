"""Links Protobuf files with their imports, by the rules of Confluent's registry.

Unlike protoc, it drops an import that it does not have, and an option that is not defined. Records depend on neither.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import importlib
import re
import weakref
from typing import TYPE_CHECKING, Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from google.protobuf.message import DecodeError

from corral.schemas.protobuf_descriptors import Builder, NameBudget, OpenOption, option_text
from corral.schemas.protobuf_imports import CONFLUENT_FILES, CONFLUENT_META, GOOGLE_FILES
from corral.schemas.protobuf_parser import parse_proto

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Mapping

_META_OPTION: Final = re.compile(r"\(\.?confluent\.\w+_meta\)")
_SCOPES_MAX: Final = 200
"""Of packages and messages around a name. Each one is a further look-up."""

_in_use: weakref.WeakValueDictionary[tuple[str, str], LinkedFile] = weakref.WeakValueDictionary()
"""Imports by name and text. The versions of a subject share them."""
_built_in: dict[str, LinkedFile] = {}
"""Keeps the built-in files in use."""


def read_descriptor(text: str) -> Any:
    """The descriptor if the text is one in Base64, as Confluent's Python client sends it, else None.

    Raises ValueError.
    """
    try:
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
    except (ValueError, DecodeError):
        return None
    file.ClearField("source_code_info")
    pending = [file]
    while pending:
        for field, value in pending.pop().ListFields():
            items = value if hasattr(value, "append") else [value]
            if field.message_type is not None and not field.is_extension:
                pending += items
            elif field.type == field.TYPE_STRING and any(isinstance(each, bytes) for each in items):
                raise ValueError(f"a {field.name} in its descriptor is not UTF-8")
    return file if text else None


def messages_of(file: Any) -> Iterator[tuple[str, Any]]:
    """All messages of a file's descriptor with their full names, which begin with a dot."""

    def walk(messages: Any, scope: str) -> Iterator[tuple[str, Any]]:
        for message in messages:
            yield f"{scope}.{message.name}", message
            yield from walk(message.nested_type, f"{scope}.{message.name}")

    return walk(file.message_type, package_of(file))


def package_of(file: Any) -> str:
    """The beginning of the full names in a file."""
    return f".{file.package}" if file.package else ""


def find_name(name: str, scope: str, known: Container[str]) -> str | None:
    """The full name that a name has in a scope, or else in the nearest scope around it."""
    if name.startswith("."):
        return name if name in known else None
    for _ in range(_SCOPES_MAX):
        if (full := f"{scope}.{name}") in known:
            return full
        if not scope:
            break
        scope = scope.rpartition(".")[0]
    return None


class LinkedFile:
    """A file whose descriptor has full type names, and of the options only Protobuf's own. It is not changed later."""

    def __init__(self, name: str, text: str, *, keeps_options: bool = False) -> None:
        """``keeps_options`` prepares for :meth:`add_custom_options`. Raises ValueError."""
        self.descriptor = read_descriptor(text)
        self.is_source = self.descriptor is None
        self.implied: set[str] = set()
        self.text_orders: dict[str, list[str]] = {}
        """For both, see :class:`Builder`."""
        self._open_options: list[OpenOption] = []
        self.option_imports: list[str] = []
        """The names in ``import option`` statements. They become ordinary imports, which all libraries know."""
        if self.is_source:
            builder = Builder(parse_proto(text, skips_custom_options=not keeps_options))
            self.descriptor, self.implied, self.text_orders = builder.file, builder.implied, builder.text_orders
            self._open_options = builder.open_options if keeps_options else []
            self.option_imports = builder.option_imports
            has_meta = any(each.endswith(CONFLUENT_META) for each in (name, *builder.file.dependency))
            if not has_meta and _META_OPTION.search(text):
                builder.file.dependency.append(CONFLUENT_META)
        elif self.descriptor.syntax == "editions" and hasattr(self.descriptor, "option_dependency"):
            self.option_imports = list(self.descriptor.option_dependency)
            self.descriptor.dependency.extend(self.option_imports)
            self.descriptor.ClearField("option_dependency")
        file = self.descriptor
        file.name = name
        self.wanted: list[str] = list(dict.fromkeys(file.dependency))
        """The names of all imports, also of the missing ones."""
        public = set(file.public_dependency)
        self.exported = {each for index, each in enumerate(file.dependency) if index in public}
        self.imports: dict[str, LinkedFile] = {}
        self.missing_import: str | None = None
        """A file whose types are used although it is not imported."""
        self.names = NameBudget()
        self.messages = {self.names.count(full): message for full, message in messages_of(file)}
        if not self.is_source and file.syntax != "editions":
            fields = [*(each for message in self.messages.values() for each in message.field), *file.extension]
            self.implied = {field.type_name for field in fields if field.type == field.TYPE_GROUP}
        for message in self.messages.values():
            if len({field.name.replace("_", "").lower() for field in message.field}) < len(message.field):
                # Java takes two fields with one JSON name. Without this option, Python's library does not.
                message.options.deprecated_legacy_json_field_conflicts = True
        scopes = [(package_of(file), file), *self.messages.items()]
        self.enums = {self.names.count(f"{scope}.{each.name}") for scope, owner in scopes for each in owner.enum_type}
        self.extensions = {
            self.names.count(f"{scope}.{each.name}"): each for scope, owner in scopes for each in owner.extension
        }

    def with_imports(self, *, only_visible: bool = False) -> list[LinkedFile]:
        """All files that this one needs, each after its own imports, and last this one."""
        found: dict[LinkedFile, None] = {}

        def visit(file: LinkedFile) -> None:
            for name, each in file.imports.items():
                if each not in found and (not only_visible or file is self or name in file.exported):
                    visit(each)
            found[file] = None

        visit(self)
        return list(found)

    def make_pool(self) -> Any:
        """A pool with this file and its imports. Raises ValueError if Protobuf's library refuses one."""
        pool = descriptor_pool.DescriptorPool()
        for file in self.with_imports():
            try:
                pool.AddSerializedFile(file.descriptor.SerializeToString())
            except (TypeError, DecodeError) as error:
                raise ValueError(str(error).removeprefix("Couldn't build proto file into descriptor pool: ")) from None
        return pool

    def add_custom_options(self, pool: Any, *, only_confluents: bool = False) -> list[str]:
        """Put the options that the pool defines into the descriptor, and return the others with their owners.

        ``only_confluents`` ignores all options but those of ``confluent/meta.proto``.
        """
        extensions = {name for file in self.with_imports() for name in file.extensions}
        dropped = []
        for owner, name, option in self._open_options:
            if only_confluents and not _META_OPTION.fullmatch(option.path[0]):
                continue

            def resolve(extension: str, scope: str = name) -> str:
                return (find_name(extension, scope, extensions) or extension).removeprefix(".")

            text = option_text(option, resolve)
            if option.is_custom and pool is not None:
                with contextlib.suppress(text_format.ParseError, KeyError, ValueError, TypeError):
                    kind = pool.FindMessageTypeByName(owner.options.DESCRIPTOR.full_name)
                    options = text_format.Merge(text, message_factory.GetMessageClass(kind)(), descriptor_pool=pool)
                    owner.options.MergeFromString(options.SerializePartialToString())
                    continue
            dropped.append(f"{name} {text}")
        self._open_options = []
        return dropped


class Linker:
    """Links files with the given texts, and with the files that every registry has built in. Raises ValueError."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = texts
        self._linked: dict[str, LinkedFile | None] = {}
        self._waiting: set[str] = set()
        self._unusable: set[str] = set()
        """What a search could not link. Each such file starts a search itself, so retries would try every order."""

    def link(self, name: str, text: str, *, keeps_options: bool = False) -> LinkedFile:
        """Parse a file, and resolve its type names."""
        try:
            file = LinkedFile(name, text, keeps_options=keeps_options)
        except ValueError as error:
            raise ValueError(f"{name}:{'' if str(error)[:1].isdigit() else ' '}{error}") from None
        self._waiting.add(name)
        try:
            file.imports = self._find_all(file.wanted)
            self._resolve(file)
        finally:
            self._waiting.discard(name)
        descriptor = file.descriptor
        for field in ("dependency", "public_dependency", "weak_dependency"):
            descriptor.ClearField(field)
        descriptor.dependency.extend(file.imports)
        descriptor.public_dependency.extend(index for index, each in enumerate(file.imports) if each in file.exported)
        return file

    def _find_all(self, names: Iterable[str]) -> dict[str, LinkedFile]:
        return {name: file for name in names if (file := self._find(name)) is not None}

    def _find(self, name: str) -> LinkedFile | None:
        if name in self._waiting:
            raise ValueError(f"{name} imports itself")
        if name not in self._linked:
            text = self._texts.get(name) or _built_in_text(name)
            if text is None and (name.startswith("/") or ".." in name.split("/")):
                raise ValueError(f"the import {name} is not a path below the root of the imports")
            self._linked[name] = None if text is None else self._reuse(name, text)
        return self._linked[name]

    def _reuse(self, name: str, text: str) -> LinkedFile:
        file = _in_use.get((name, text))
        self._waiting.add(name)
        try:
            if file is None or file.imports != self._find_all(file.wanted):
                file = _in_use[name, text] = self.link(name, text)
        finally:
            self._waiting.discard(name)
        if name not in self._texts:
            _built_in.setdefault(name, file)
        return file

    def _resolve(self, file: LinkedFile) -> None:
        is_enum: dict[str, bool] = {}

        def declare(source: LinkedFile) -> None:
            is_enum.update(dict.fromkeys(source.messages, False) | dict.fromkeys(source.enums, True))

        def resolve(name: str, scope: str) -> str:
            if (full := find_name(name, file.names.count(scope), is_enum)) is None:
                full, source = self._search(file, name, scope)
                file.imports[source.descriptor.name], file.missing_import = source, source.descriptor.name
                declare(source)
            return file.names.count(full)

        for source in file.with_imports(only_visible=True):
            declare(source)
        package = package_of(file.descriptor)
        owners = [(scope, message.field) for scope, message in file.messages.items()]
        for scope, fields in owners + [(name.rpartition(".")[0], [each]) for name, each in file.extensions.items()]:
            for field in fields:
                if field.HasField("oneof_index") and not 0 <= field.oneof_index < _count_oneofs(file, scope):
                    raise ValueError(f"the field {field.name} is in a oneof that does not exist")
                if field.type_name or field.type in (field.TYPE_MESSAGE, field.TYPE_ENUM, field.TYPE_GROUP):
                    field.type_name = resolve(field.type_name, scope)
                    if field.type != field.TYPE_GROUP or is_enum[field.type_name]:
                        field.type = field.TYPE_ENUM if is_enum[field.type_name] else field.TYPE_MESSAGE
        for name, field in file.extensions.items():
            field.extendee = resolve(field.extendee, name.rpartition(".")[0])
        for service in file.descriptor.service:
            for method in service.method:
                method.input_type = resolve(method.input_type, package)
                method.output_type = resolve(method.output_type, package)

    def _search(self, file: LinkedFile, name: str, scope: str) -> tuple[str, LinkedFile]:
        """Find a type outside the imports. Confluent's registry takes it from any reference or built-in file."""
        for candidate in (*self._texts, *CONFLUENT_FILES, *GOOGLE_FILES):
            if candidate in self._waiting or candidate in self._unusable:
                continue
            try:
                source = self._find(candidate)
            except ValueError:
                self._unusable.add(candidate)
                continue
            file.names.count(scope)
            if source and (full := find_name(name, scope, source.messages) or find_name(name, scope, source.enums)):
                return full, source
        hint = "".join(f"; {each}: File not found" for each in file.wanted if each not in file.imports)
        raise ValueError(f'{file.descriptor.name}: "{name}" is not defined in {scope[1:] or "the file"}{hint}')


def _count_oneofs(file: LinkedFile, scope: str) -> int:
    return len(file.messages[scope].oneof_decl) if scope in file.messages else 0


def _built_in_text(name: str) -> str | None:
    return _google_text(name) if name in GOOGLE_FILES else CONFLUENT_FILES.get(name)


@functools.cache
def _google_text(name: str) -> str | None:
    try:
        module = importlib.import_module(f"{name.removesuffix('.proto').replace('/', '.')}_pb2")
    except ImportError:
        return None
    return base64.b64encode(module.DESCRIPTOR.serialized_pb).decode()
