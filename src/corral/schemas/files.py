"""Schemas in files, and Avro's container files."""

from __future__ import annotations

import io
import json
import os
import pkgutil
import sys
import zlib
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NamedTuple

from corral.schemas.framing import write_varint
from corral.schemas.kinds import (
    Schema,
    SchemaError,
    import_fastavro,
    make_avro,
    make_protobuf,
    make_protobuf_of_descriptors,
)
from corral.schemas.protobuf_imports import read_imports
from corral.system.input_files import FILE_BYTES_MAX, TooLargeError, read_stream

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

AVRO_MAGIC: Final = b"Obj\x01"
DESCRIPTORS_BYTES_MAX: Final = 128 << 20
"""A descriptor set may have all the Protobuf files of a company."""
BLOCK_BYTES_MAX: Final = 128 << 20
"""Avro's writers end a block after 64 KB, or after a larger record."""
_SYNC_BYTES: Final = 16
_DECOMPRESSORS: Final = {
    "bzip2": "bz2:BZ2Decompressor",
    "xz": "lzma:LZMADecompressor",
    "zstandard": f"{'compression' if sys.version_info >= (3, 14) else 'backports'}.zstd:ZstdDecompressor",
}


class SchemaFile(NamedTuple):
    """A schema, and its text for a registry. A compiled Protobuf schema has none."""

    schema: Schema
    text: str | None
    imports: Mapping[str, str] = MappingProxyType({})
    """The texts of the files that it imports by their names, each after its own imports."""


def read_source(path: Path, data: bytes, *, is_protobuf: bool) -> tuple[str, Mapping[str, str]]:
    """The text of a file with this content, and the texts of its imports. Raises OSError, SchemaError, UnicodeError."""
    text = data.decode(json.detect_encoding(data))
    # Imports are often relative to the root of a tree of packages, and the file may be a link into that tree.
    folders = [*path.absolute().parents, *path.resolve().parents]
    return text, read_imports(text, folders) if is_protobuf else {}


def read_schema_file(path: Path) -> SchemaFile:
    """Avro's JSON or container file, or Protobuf's source or descriptor set. Raises SchemaError."""
    is_compiled = path.suffix in (".desc", ".pb", ".binpb", ".protoset")
    try:
        with path.open("rb") as file:
            if file.peek().startswith(AVRO_MAGIC):
                return AvroReader(file).schema_file
            data = read_stream(file, DESCRIPTORS_BYTES_MAX if is_compiled else FILE_BYTES_MAX)
        if is_compiled:
            return SchemaFile(make_protobuf_of_descriptors(data, ""), None)
        text, imports = read_source(path, data, is_protobuf=path.suffix == ".proto")
        if path.suffix != ".proto":
            return SchemaFile(make_avro(text), text)
        return SchemaFile(make_protobuf({path.name: text, **imports}, "", path.parent), text, imports)
    except (OSError, UnicodeDecodeError, SchemaError) as error:
        raise SchemaError(f"{path}: {getattr(error, 'strerror', error)}") from None


class _LimitedBlocks:
    """A container file that refuses large blocks. fastavro reads each block with one call, and then expands it."""

    def __init__(self, file: BinaryIO, limit_bytes: int) -> None:
        self._file = file
        self._limit_bytes = limit_bytes
        self.tell = file.tell
        self.codec = "null"

    def read(self, size: int) -> bytes:
        if not 0 <= size <= self._limit_bytes:
            raise TooLargeError("a block", self._limit_bytes)
        data = self._file.read(size)
        if size > _SYNC_BYTES and self._expands_too_far(data):
            raise TooLargeError("an uncompressed block", self._limit_bytes)
        return data

    def _expands_too_far(self, block: bytes) -> bool:
        if self.codec == "deflate":
            decompressor: Any = zlib.decompressobj(-zlib.MAX_WBITS)
        elif self.codec in _DECOMPRESSORS:
            try:
                decompressor = pkgutil.resolve_name(_DECOMPRESSORS[self.codec])()
            except ImportError:
                # fastavro uses another library, or names the missing one.
                return False
        else:
            # Snappy and LZ4 expand data by a small factor only.
            return False
        return len(decompressor.decompress(block, self._limit_bytes + 1)) > self._limit_bytes


class AvroReader:
    """Reads a container file. Raises SchemaError, and TooLargeError for a block above the limit."""

    def __init__(self, file: BinaryIO, block_bytes_max: int = BLOCK_BYTES_MAX) -> None:
        fastavro = import_fastavro()
        limited = _LimitedBlocks(file, block_bytes_max)
        try:
            self._blocks = fastavro.block_reader(limited)
            limited.codec = self._blocks.codec
            text = self._blocks.metadata["avro.schema"]
        except Exception as error:
            raise SchemaError(f"this is not an Avro container file: {error}") from None
        self.schema_file = SchemaFile(make_avro(text), text)

    def __iter__(self) -> Iterator[tuple[bytes, Any]]:
        """The bytes and the value of each record."""
        read = self.schema_file.schema.read_avro
        assert read is not None
        try:
            for block in self._blocks:
                stream = block.bytes_
                data = stream.getvalue()
                for _ in range(block.num_records):
                    start = stream.tell()
                    value = read(stream)
                    yield data[start : stream.tell()], value
        except TooLargeError:
            raise
        except Exception as error:
            raise SchemaError(
                f"the Avro file is truncated or cannot be read: {str(error) or type(error).__name__}"
            ) from None


class AvroWriter:
    """Makes a container file of records that are encoded already."""

    def __init__(self, schema: Schema) -> None:
        self._sync = os.urandom(_SYNC_BYTES)
        stream = io.BytesIO()
        import_fastavro().writer(stream, schema.avro, [], sync_marker=self._sync)
        self.header = stream.getvalue()

    def block(self, data: bytes) -> bytes:
        """A block of one record. Count and size are zigzag varints."""
        return write_varint(1 << 1) + write_varint(len(data) << 1) + data + self._sync
