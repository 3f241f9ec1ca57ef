"""Schemas of Avro and Protobuf that decode and encode data."""

from __future__ import annotations

import io
import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, BinaryIO, Final, NamedTuple

from corral.schemas.avro_reading import drop_invalid_decimal, inline, make_reader
from corral.schemas.avro_values import to_avro
from corral.schemas.json_values import to_json
from corral.schemas.protobuf_imports import (
    CONFLUENT_FILES,
    for_protoc,
    google_type_folders,
    restore_map_entries,
    split_serialized,
)
from corral.schemas.protobuf_values import View, from_dict, to_dict
from corral.system.child_python import python_command
from corral.system.documents import parse_json
from corral.system.extras import install_hint

_SCHEMA_NESTING_MAX: Final = 900
"""Python's parser gives up soon after. Other registries accept deeper schemas than Corral's."""
FIRST_MESSAGE: Final = (0,)
"""The path of a Protobuf message is its position in the file, and then those within other messages."""
_COMPILE_S: Final = 30.0
_LOG_WARNING: Final = re.compile(r"^(WARNING:|W\d{4}) .*\n", re.MULTILINE)
"""Such lines of protoc would push the error out of the message."""
_PROTOC: Final = """
import os, resource, sys
sys.path.append(sys.argv[1])
from grpc_tools._protoc_compiler import run_main
try:
    with open("/proc/self/statm") as sizes:
        limit = int(sizes.read().split()[0]) * resource.getpagesize() + (512 << 20)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
except (OSError, ValueError):
    pass  # Not Linux, or the limit is lower already.
sys.exit(run_main([b"protoc", *map(os.fsencode, sys.argv[2:])]))
"""
"""What ``-m grpc_tools.protoc`` does, without the imports that take most of its time.

Each field repeats the name of its message, so a small text can need gigabytes.
"""


class SchemaError(Exception):
    """A schema is missing or wrong, or does not fit to the data."""


class SchemaUnavailableError(SchemaError):
    """The schema that a record names cannot be loaded or used. The record itself may be valid."""


class UnknownSchemaError(SchemaUnavailableError):
    """The registry says that it has no schema with this id. It may be the wrong registry."""


class RegistryUnreachableError(SchemaUnavailableError):
    """The schema registry does not answer now. The schema may exist."""


class Schema(NamedTuple):
    """A schema that can decode and encode."""

    kind: str
    """Avro, Protobuf or JSON."""
    decode: Callable[[bytes, tuple[int, ...]], Any]
    """Gets the bytes, and for Protobuf which message of the file they are. Raises SchemaError."""
    encode: Callable[[Any, tuple[int, ...]], bytes]
    """The reverse, for a value in the form of :mod:`corral.schemas.json_values`. Raises SchemaError."""
    messages: Mapping[str, tuple[int, ...]] = MappingProxyType({})
    """The paths of Protobuf messages by their full names."""
    avro: Any = None
    """The schema as fastavro has parsed it, with its referenced types."""
    read_avro: Callable[[BinaryIO], Any] | None = None
    """Reads the next value of a stream, and raises fastavro's errors."""

    def find_message(self, name: str) -> tuple[int, ...]:
        """The path of a message, named with or without its package; empty: the first. Raises SchemaError."""
        paths = [path for full, path in self.messages.items() if f".{full}".endswith(f".{name}")]
        if name and not paths:
            raise SchemaError(f"there is no message {name}; the schema has {', '.join(self.messages) or 'none'}")
        return min(paths, key=len, default=FIRST_MESSAGE)


def make_schema(kind: str, text: str, message: str = "", imports: Path | None = None) -> Schema:
    """Read a schema. ``message`` is the name of a Protobuf message; empty: the first one. Raises SchemaError."""
    if kind == "avro":
        return make_avro(text)
    if kind == "protobuf":
        return make_protobuf({"schema.proto": text}, message, imports)
    raise SchemaError(f"{kind!r} is not a kind of schema: it has to be avro or protobuf")


def import_fastavro() -> Any:
    """The library. Raises SchemaError."""
    try:
        import fastavro
    except ImportError:
        raise SchemaError(f"Avro needs a library: {install_hint('schemas')}") from None
    return fastavro


def make_avro(text: str, named: dict[str, Any] | None = None, view: View = View.DISPLAY) -> Schema:
    """``named`` has the types of referenced schemas, and receives the types of this one. Raises SchemaError."""
    fastavro = import_fastavro()
    types = {} if named is None else named
    try:
        source = parse_json(text, nesting_max=_SCHEMA_NESTING_MAX, object_hook=drop_invalid_decimal)
        # Registries accept a default of the wrong type, and reading with the writer's schema uses no default.
        parsed = fastavro.parse_schema(source, named_schemas=types, _ignore_default_error=True)
        read = make_reader(fastavro, parsed, types, view)
        whole = fastavro.parse_schema(inline(parsed, types), _ignore_default_error=True)
    except Exception as error:
        raise SchemaError(f"this is not a schema of Avro: {error}") from None

    def decode(data: bytes, _: tuple[int, ...]) -> Any:
        stream = io.BytesIO(data)
        try:
            value = read(stream)
        except Exception as error:
            raise SchemaError(f"the data does not fit to the schema: {type(error).__name__} {error}") from None
        if stream.tell() != len(data):
            raise SchemaError("the data is longer than the schema says")
        return value

    def encode(value: Any, _: tuple[int, ...]) -> bytes:
        stream = io.BytesIO()
        try:
            fastavro.schemaless_writer(stream, whole, to_avro(value, parsed, types))
        except (ValueError, TypeError, OverflowError, RecursionError) as error:
            raise SchemaError(f"it does not fit the Avro schema: {error}") from None
        return stream.getvalue()

    return Schema("Avro", decode, encode, avro=whole, read_avro=read)


def make_json() -> Schema:
    """For data with a JSON Schema. It is not validated."""

    def decode(data: bytes, _: tuple[int, ...]) -> Any:
        try:
            return json.loads(data)
        except (ValueError, RecursionError) as error:
            raise SchemaError(f"the data is not JSON: {error}") from None

    return Schema("JSON", decode, lambda value, _: to_json(value).encode())


def make_protobuf(files: dict[str, str], wanted: str, imports: Path | None, view: View = View.DISPLAY) -> Schema:
    """Compile files; the first one has the messages. Raises SchemaError."""
    main = next(iter(files))
    return make_protobuf_of_descriptors(compile_protobuf(files, main, imports), wanted, main, view)


def make_protobuf_of_descriptors(
    compiled: bytes, wanted: str, main: str | None = None, view: View = View.DISPLAY
) -> Schema:
    """A schema from what protoc has written. ``main`` is the file with the messages: else the last one, or the one that
    has the ``wanted`` message. Raises SchemaError.
    """
    try:
        from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
        from google.protobuf.message import DecodeError
    except ImportError:
        raise SchemaError(f"Protobuf needs libraries: {install_hint('schemas')}") from None
    try:
        described = descriptor_pb2.FileDescriptorSet.FromString(compiled)
        pool = descriptor_pool.DescriptorPool()
        for each in described.file:
            pool.AddSerializedFile(each.SerializeToString())
    except (DecodeError, TypeError) as error:
        raise SchemaError(f"this is not a compiled schema of Protobuf: {error}") from None
    if not described.file:
        raise SchemaError("the schema has no message")
    # A message can be named with its package.
    files = {each.name: each for each in described.file}
    wanted = wanted.rpartition(".")[2]
    file = described.file[-1]
    if main is not None:
        file = files[main]
    elif wanted:
        file = next((each for each in described.file if wanted in [item.name for item in each.message_type]), file)
    names = [each.name for each in file.message_type]
    if not names:
        raise SchemaError("the schema has no message")
    if wanted and wanted not in names:
        raise SchemaError(f"there is no message {wanted}; there are {', '.join(names)}")

    by_path = dict(_list_messages(file.message_type, file.package, ()))

    def message_class(path: tuple[int, ...]) -> Any:
        name = by_path.get((names.index(wanted),) if wanted else path)
        if name is None:
            raise SchemaError("the data does not fit to the schema: it names a message that the schema does not have")
        return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))

    def decode(data: bytes, path: tuple[int, ...]) -> Any:
        try:
            return to_dict(message_class(path).FromString(data), pool, view)
        except (DecodeError, ValueError) as error:
            raise SchemaError(f"the data does not fit to the schema: {error}") from None

    def encode(value: Any, path: tuple[int, ...]) -> bytes:
        try:
            return from_dict(value, message_class(path)(), pool)
        except ValueError as error:
            raise SchemaError(f"it does not fit the Protobuf schema: {error}") from None

    return Schema("Protobuf", decode, encode, {name: path for path, name in by_path.items()})


def _list_messages(messages: Any, scope: str, parent: tuple[int, ...]) -> Iterator[tuple[tuple[int, ...], str]]:
    for index, message in enumerate(messages):
        name = f"{scope}.{message.name}".lstrip(".")
        yield (*parent, index), name
        yield from _list_messages(message.nested_type, name, (*parent, index))


def compile_protobuf(files: dict[str, str], main: str, imports: Path | None) -> bytes:
    """The descriptor set of ``main`` and its imports. Raises SchemaError."""
    try:
        import grpc_tools
    except ImportError:
        raise SchemaError(f"schemas of Protobuf need a compiler: {install_hint('schemas')}") from None
    with tempfile.TemporaryDirectory() as name:
        # The names of imports are untrusted. They must not collide with the compiler's own files, or lie in
        # its working directory, which an empty entry of PYTHONPATH would search for modules.
        work, directory = Path(name), Path(name, "sources")
        directory.mkdir()
        serialized, sources = split_serialized(CONFLUENT_FILES | files)
        for file, text in sources.items():
            path = (directory / file).resolve()
            if not path.is_relative_to(directory.resolve()):
                raise SchemaError(f"{file!r} cannot be the name of a schema")
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(for_protoc(text), "utf-8")
            except OSError as error:
                raise SchemaError(f"{file!r} cannot be written for the compiler: {error.strerror}") from None
        output = work / "compiled"
        places = [
            directory,
            *([imports.resolve()] if imports is not None else []),
            Path(grpc_tools.__path__[0]) / "_proto",
        ]
        command = python_command("-S", "-c", _PROTOC, str(Path(grpc_tools.__path__[0]).parent))
        command += [f"-I{place}" for place in places]
        command += [f"-Igoogle/type={folder}" for folder in google_type_folders()]
        if serialized:
            (work / "serialized").write_bytes(serialized)
            command.append("--descriptor_set_in=serialized")
        command += ["--include_imports", "--retain_options", f"--descriptor_set_out={output}", main]
        try:
            ended = subprocess.run(command, cwd=work, capture_output=True, timeout=_COMPILE_S, check=False)
        except subprocess.TimeoutExpired:
            raise SchemaError("compiling the schema takes too long") from None
        if ended.returncode < 0 and b"bad_alloc" in ended.stderr:
            raise SchemaError("compiling the schema takes too much memory")
        if ended.returncode:
            reason = _LOG_WARNING.sub("", ended.stderr.decode(errors="replace")).replace(f"{directory}/", "").strip()
            raise SchemaError(f"this is not a schema of Protobuf: {reason[:500]}")
        return restore_map_entries(output.read_bytes())
