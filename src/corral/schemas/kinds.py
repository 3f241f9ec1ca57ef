"""Schemas of Avro and Protobuf that decode data."""

from __future__ import annotations

import io
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from corral.schemas.protobuf_imports import CONFLUENT_FILES, google_type_folders
from corral.schemas.protobuf_values import View, to_dict
from corral.system.extras import install_hint

_COMPILE_S: Final = 30.0


class SchemaError(Exception):
    """A schema is missing or wrong, or does not fit to the data."""


class SchemaUnavailableError(SchemaError):
    """The schema that a record names cannot be loaded or used. The record itself may be valid."""


class UnknownSchemaError(SchemaUnavailableError):
    """The registry says that it has no schema with this id. It may be the wrong registry."""


class RegistryUnreachableError(SchemaUnavailableError):
    """The schema registry does not answer now. The schema may exist."""


class Schema(NamedTuple):
    """A schema that can decode."""

    kind: str
    """Avro, Protobuf or JSON."""
    decode: Callable[[bytes, tuple[int, ...]], Any]
    """Gets the bytes, and for Protobuf which message of the file they are. Raises SchemaError."""


def make_schema(kind: str, text: str, message: str = "", imports: Path | None = None) -> Schema:
    """Read a schema. ``message`` is the name of a Protobuf message; empty: the first one. Raises SchemaError."""
    if kind == "avro":
        return make_avro(text)
    if kind == "protobuf":
        return make_protobuf({"schema.proto": text}, message, imports)
    raise SchemaError(f"{kind!r} is not a kind of schema: it has to be avro or protobuf")


def make_avro(text: str, named: dict[str, Any] | None = None) -> Schema:
    """``named`` has the types of referenced schemas, and receives the types of this one. Raises SchemaError."""
    try:
        import fastavro
    except ImportError:
        raise SchemaError(f"Avro needs a library: {install_hint('schemas')}") from None
    try:
        # Registries accept a default of the wrong type, and reading with the writer's schema uses no default.
        parsed = fastavro.parse_schema(json.loads(text), named_schemas=named, _ignore_default_error=True)
    except Exception as error:
        raise SchemaError(f"this is not a schema of Avro: {error}") from None

    def decode(data: bytes, _: tuple[int, ...]) -> Any:
        stream = io.BytesIO(data)
        try:
            value = fastavro.schemaless_reader(stream, parsed, None)
        except Exception as error:
            raise SchemaError(f"the data does not fit to the schema: {type(error).__name__} {error}") from None
        if stream.tell() != len(data):
            raise SchemaError("the data is longer than the schema says")
        return value

    return Schema("Avro", decode)


def make_protobuf(files: dict[str, str], wanted: str, imports: Path | None, view: View = View.DISPLAY) -> Schema:
    """Compile files; the first one has the messages. Raises SchemaError."""
    main = next(iter(files))
    return make_protobuf_of_descriptors(_compile(files, main, imports), wanted, main, view)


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

    def find(numbers: tuple[int, ...]) -> str:
        """The name of a message from its position in the file, and then those within other messages."""
        found = file.message_type[numbers[0]]
        path = [*filter(None, [file.package]), found.name]
        for number in numbers[1:]:
            found = found.nested_type[number]
            path.append(found.name)
        return ".".join(path)

    def decode(data: bytes, numbers: tuple[int, ...]) -> Any:
        try:
            name = find((names.index(wanted),) if wanted else numbers)
            message = message_factory.GetMessageClass(pool.FindMessageTypeByName(name)).FromString(data)
        except (DecodeError, IndexError) as error:
            raise SchemaError(f"the data does not fit to the schema: {error}") from None
        return to_dict(message, pool, view)

    return Schema("Protobuf", decode)


def _compile(files: dict[str, str], main: str, imports: Path | None) -> bytes:
    """What protoc makes of the files."""
    try:
        import grpc_tools
    except ImportError:
        raise SchemaError(f"schemas of Protobuf need a compiler: {install_hint('schemas')}") from None
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        for file, text in (CONFLUENT_FILES | files).items():
            path = (directory / file).resolve()
            if not path.is_relative_to(directory.resolve()):
                raise SchemaError(f"{file!r} cannot be the name of a schema")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, "utf-8")
        output = directory / "compiled"
        places = [directory, *([imports] if imports is not None else []), Path(grpc_tools.__path__[0]) / "_proto"]
        command = [sys.executable, "-m", "grpc_tools.protoc", *(f"-I{place}" for place in places)]
        command += [f"-Igoogle/type={folder}" for folder in google_type_folders()]
        command += ["--include_imports", f"--descriptor_set_out={output}", main]
        try:
            ended = subprocess.run(command, capture_output=True, timeout=_COMPILE_S, check=False)
        except subprocess.TimeoutExpired:
            raise SchemaError("compiling the schema takes too long") from None
        if ended.returncode:
            reason = ended.stderr.decode(errors="replace").replace(f"{directory}/", "").strip()
            raise SchemaError(f"this is not a schema of Protobuf: {reason[:500]}")
        return output.read_bytes()
