"""Splits the input of ``corral topic produce`` into records."""

from __future__ import annotations

import csv
import io
import itertools
import json
import re
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeVar

from corral.cli.messaging.records.input_file import PIECE_CHARACTERS, VALUES_MAX, InputError
from corral.cli.messaging.records.long_json import LongJson, check_values
from corral.kafka.records.json_lines import NewRecord, RecordFormatError, parse_plain_record, parse_record
from corral.schemas.files import AvroReader
from corral.schemas.json_values import Cell, to_json, to_plain
from corral.schemas.protobuf_fields import read_fields
from corral.system.documents import LimitError
from corral.system.input_files import TooLargeError
from corral.system.json_text import (
    STRING,
    check_document,
    elements,
    is_document,
    members,
    on_one_line,
    skip_space,
    unquote,
    value_end,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.cli.messaging.records.input_file import InputFile
    from corral.cli.messaging.records.schema_options import Encoders

T = TypeVar("T")

FORMATS: Final = ("lines", "json", "csv", "avro", "protobuf", "file")
_CSV_SEPARATORS: Final = ",;\t|"
_NO_TITLE: Final = "remove any titles and comments above the header"
_RECORD_BYTES_MAX: Final = (1 << 31) - 1
_COLUMNS_MAX: Final = 100_000
_HEAD_LINES_MAX: Final = 100_000
_NOT_UTF8: Final = re.compile("[\udc80-\udcff]")


@dataclass(frozen=True)
class Layout:
    """The options that say where keys and values are."""

    delimiter: str | None = None
    key_separator: str | None = None
    key_field: str | None = None
    null: str | None = None
    has_null_keys: bool = False
    csv_separator: str | None = None
    columns: tuple[str, ...] = ()


class RecordReader:
    """Has a method for each format. They raise InputError and SchemaError about :attr:`location`."""

    def __init__(self, source: InputFile, layout: Layout, encoders: Encoders) -> None:
        self._source = source
        self._layout = layout
        self._encoders = encoders
        self.location = "the input"
        """Where the current record begins, for messages."""

    def read_lines(self) -> Iterator[NewRecord]:
        """Each line is a value, or a key and a value."""
        layout, encode = self._layout, self._encoders.encode_text
        separator, unit = layout.key_separator, "line" if layout.delimiter is None else "record"
        limit = self._source.limit_bytes
        for number, line in enumerate(self._split(), 1):
            self.location = f"{unit} {number}"
            if len(line) > PIECE_CHARACTERS or len(line) > limit:
                self._source.check_size(len(line))
                if layout.key_field or self._encoders.has_schemas:
                    check_values(line)
            key = None
            if separator and separator in line:
                key, _, line = line.partition(separator)
            elif not line.strip() and line != layout.null and (layout.key_field or self._encoders.value):
                continue
            elif separator and line.strip():
                raise InputError(f"it has no {separator!r} after its key")
            elif separator:
                continue
            elif layout.key_field:
                key = self._key_of_json(line)
            if layout.has_null_keys and not key:
                key = None
            yield NewRecord(encode("key", key), encode("value", None if line == layout.null else line))

    def _split(self) -> Iterator[str]:
        """The text of each record. Of one that is above the limit, only a part that is above it, too."""
        delimiter, limit = self._layout.delimiter, self._source.limit_bytes
        if delimiter is None:
            yield from (line.removesuffix("\n").removesuffix("\r") for line in self._source.pieces(limit + 3))
            return
        # The tail may be the beginning of a delimiter, so it is searched again with the next piece.
        begun, tail = io.StringIO(newline=""), ""
        for piece in self._source.pieces(PIECE_CHARACTERS, "\n"):
            *complete, rest = (tail + piece).split(delimiter)
            if complete and begun.tell():
                complete[0], begun = begun.getvalue() + complete[0], io.StringIO(newline="")
            yield from complete
            kept = max(0, len(rest) - len(delimiter) + 1)
            begun.write(rest[:kept])
            tail = rest[kept:]
            if begun.tell() > limit:
                break
        if last := begun.getvalue() + tail:
            yield last

    def read_json(self) -> Iterator[NewRecord]:
        """Each JSON document is a value, and so is each element of an array."""
        for text in self._documents(_whole_document):
            _check_utf8(text)
            yield NewRecord(
                self._encoders.encode_text("key", self._key_of_json(text)), self._encoders.encode_json(text)
            )

    def read_envelopes(self) -> Iterator[NewRecord]:
        """Each JSON object describes a whole record."""
        encode = self._encoders.encode_part if self._encoders.has_schemas else None
        documents: Iterator[NewRecord | str] = self._documents(_whole_document if encode else _plain_record_or_document)
        for text in documents:
            if isinstance(text, NewRecord):
                yield text
                continue
            try:
                yield parse_record(text, encode)
            except RecordFormatError as error:
                hint = " (if the JSON is the value itself, use --input-format json)"
                if '"offset"' in text:
                    hint = ' (rpk leaves it out if it is null or empty: add "value": null or "value": "")'
                if 'no "value"' not in str(error):
                    hint = ""
                raise InputError(f"{error}{hint}") from None

    def _documents(self, read_line: Callable[[str], T | None]) -> Iterator[T | str]:
        """The text of each document, or what ``read_line`` makes of an object that has a line of its own."""
        pending: list[str] = []
        depth = number = size = 0
        pieces = self._source.pieces(PIECE_CHARACTERS, "")
        for line in pieces:
            number += 1
            if size + len(line) >= PIECE_CHARACTERS:
                long = LongJson("".join([*pending, line]), number - len(pending), pieces, self._source)
                yield from self._long_documents(long)
                pending, depth, size, number = [], 0, 0, long.line - 1
                continue
            if not pending and line[0] == "{" and (whole := read_line(line)) is not None:
                self.location = f"line {number}"
                yield whole
                continue
            pending.append(line)
            size += len(line)
            bare = STRING.sub("", line)
            depth += bare.count("{") + bare.count("[") - bare.count("}") - bare.count("]")
            # A string never goes on in the next line.
            if depth <= 0 or '"' in bare:
                yield from self._documents_in(pending, number)
                pending, depth, size = [], 0, 0
        yield from self._documents_in(pending, number)

    def _long_documents(self, long: LongJson) -> Iterator[str]:
        try:
            for text in long.records():
                self.location = long.location
                yield text
        except InputError:
            self.location = long.location
            raise

    def _documents_in(self, lines: list[str], last_number: int) -> Iterator[str]:
        text = "".join(lines).replace("\r\n", "\n").replace("\r", "\n").rstrip("\n")
        first = last_number - len(lines) + 1
        end = 0
        while (start := skip_space(text, end)) < len(text):
            self.location = location = f"line {first + text.count(chr(10), 0, start)}"
            try:
                end = value_end(text, start)
            except json.JSONDecodeError as error:
                self.location = f"line {first + error.lineno - 1}"
                begun = f" of the document from {location}" if location != self.location else ""
                raise InputError(f"it is not JSON: {error.msg}, column {error.colno}{begun}") from None
            if text[start] != "[":
                yield on_one_line(text[start:end])
                continue
            for index, element in enumerate(elements(text[start:end]), 1):
                self.location = f"element {index} of the array in {location}"
                yield on_one_line(element)

    def _key_of_json(self, text: str) -> str | None:
        if self._layout.key_field is None:
            return None
        try:
            check_document(text)
        except json.JSONDecodeError as error:
            raise InputError(f"--key-field needs JSON: {error.msg}, column {error.colno}") from None
        key = self._find_key(dict(members(text)) if text.lstrip().startswith("{") else {})
        return None if key == "null" else unquote(key) if key.startswith('"') else key

    def _find_key(self, fields: dict[str, str]) -> str:
        name = self._layout.key_field or ""
        if name not in fields:
            raise InputError(f"it has no field {name!r} for --key-field, only {', '.join(fields) or 'a plain value'}")
        return fields[name]

    def read_csv(self) -> Iterator[NewRecord]:
        """Each row is a JSON object of strings, or a value of the schema."""
        names = list(self._layout.columns)
        for row in self._rows():
            _check_utf8("".join(row))
            if not names:
                if len(row) > _COLUMNS_MAX:
                    raise InputError(f"the header has more than {_COLUMNS_MAX:,} columns")
                names = [name.strip() for name in row]
                if repeated := [name for name, count in Counter(names).items() if name and count > 1]:
                    raise InputError(f"the header has {repeated[0]!r} twice; without a header, use --columns")
                if (
                    len(names) == 1
                    and not self._layout.csv_separator
                    and any(row[1:] for row in self._source.first_rows())
                ):
                    raise InputError(f"it has one cell, and later lines have more; {_NO_TITLE}, or use --csv-separator")
                continue
            if len(row) != len(names):
                raise InputError(
                    f"it has {len(row)} cells, but the columns are {names}; see --csv-separator and --columns"
                )
            if unnamed := [cell for name, cell in zip(names, row, strict=True) if cell and not name]:
                raise InputError(f"{unnamed[0][:40]!r} is in a column without a name in the header; {_NO_TITLE}")
            cells = {name: cell for name, cell in zip(names, row, strict=True) if name}
            key = self._find_key(cells) if self._layout.key_field else None
            value = {name: None if cell == self._layout.null else Cell(cell) for name, cell in cells.items()}
            yield NewRecord(self._encoders.encode_text("key", key), self._encoders.encode_value(value))

    def _rows(self) -> Iterator[list[str]]:
        separator = self._layout.csv_separator
        # Of the current row, which may have many lines.
        size = cells = 0

        def limited_lines() -> Iterator[str]:
            nonlocal size, cells
            limit = self._source.limit_bytes
            for line in self._source.pieces(limit + 1, ""):
                size += len(line)
                if size > PIECE_CHARACTERS or size > limit:
                    self._source.check_size(size)
                    cells += sum(map(line.count, separator or _CSV_SEPARATORS))
                    if cells > VALUES_MAX:
                        raise InputError(f"it has more than {VALUES_MAX:,} separators")
                yield line

        lines = limited_lines()
        head: list[str] = []
        filled = 0
        while filled < 2 and len(head) < _HEAD_LINES_MAX and (line := next(lines, "")):
            head.append(line)
            filled += bool(line.strip())
            size = cells = 0
        # Excel's way to name the separator.
        if head and (declared := re.fullmatch(r'"?sep=(.)"?[\r\n]*', head[0])):
            head[0], separator = "\n", separator or declared[1]
        csv.field_size_limit(_RECORD_BYTES_MAX)
        separator = separator or _guess_separator(head)
        # In a header such as "id, name", the space belongs to the separator.
        header = "" if self._layout.columns else next(filter(str.strip, head), "")
        has_spaces = header.count(f"{separator} ") == header.count(separator) > 0
        reader = csv.reader(itertools.chain(head, lines), delimiter=separator, skipinitialspace=has_spaces, strict=True)
        while True:
            self.location = f"line {reader.line_num + 1}"
            size = cells = 0
            try:
                row = next(reader, None)
            except csv.Error as error:
                raise InputError(f"it is not CSV: {error}") from None
            if row is None:
                return
            if any(cell.strip() for cell in row):
                yield row

    def read_avro(self) -> Iterator[NewRecord]:
        """Each record of a container file keeps its bytes, unless another schema is given."""
        container = AvroReader(self._source.binary, self._source.limit_bytes)
        own = None if self._encoders.is_value_schema_given else self._encoders.adopt(container.schema_file)
        try:
            for number, (data, value) in enumerate(container, 1):
                self.location = f"record {number}"
                key = self._key_of_json(to_json(value)) if self._layout.key_field else None
                encoded = self._encoders.encode_value(to_plain(value)) if own is None else own.prefix + data
                yield NewRecord(self._encoders.encode_text("key", key), encoded)
                self.location = f"record {number + 1}"
        except TooLargeError as error:
            raise InputError(f"{error}; raise that with -X queue.buffering.max.kbytes") from None
        except LimitError as error:
            raise InputError(str(error)) from None

    def read_protobuf(self) -> Iterator[NewRecord]:
        """Each message follows its length as a varint, as Java's ``writeDelimitedTo`` writes it."""
        stream, encoder = self._source.binary, self._encoders.value
        if encoder is not None and encoder.schema.kind != "Protobuf":
            raise InputError(f"the schema is {encoder.schema.kind}, not Protobuf")
        for number in itertools.count(1):
            self.location = f"message {number}"
            if not stream.peek(1):
                return
            size = _read_size(stream)
            self._source.check_size(size or 0)
            if size is None or len(data := stream.read(size)) < size:
                raise InputError("it is truncated; each message must follow its length, or use --input-format file")
            if encoder is None:
                read_fields(data)
            else:
                encoder.schema.decode(data, encoder.message_path)
            yield NewRecord(None, data if encoder is None else encoder.prefix + data)

    def read_file(self) -> Iterator[NewRecord]:
        """All of the input is one value. With a schema it is JSON."""
        if self._encoders.value is None:
            yield NewRecord(None, self._source.whole())
            return
        text = io.StringIO(newline="")
        for piece in self._source.pieces(PIECE_CHARACTERS):
            self._source.check_size(text.tell() + len(piece))
            text.write(piece)
        check_values(text.getvalue())
        yield NewRecord(None, self._encoders.encode_json(text.getvalue()))


def _whole_document(line: str) -> str | None:
    return line.rstrip() if is_document(line) else None


def _plain_record_or_document(line: str) -> NewRecord | str | None:
    return parse_plain_record(line) or _whole_document(line)


def _read_size(stream: Any) -> int | None:
    size = 0
    for shift in range(0, 35, 7):
        byte = stream.read(1)
        if not byte:
            break
        size |= (byte[0] & 0x7F) << shift
        if byte[0] < 0x80:
            return size if size <= _RECORD_BYTES_MAX else None
    return None


def _guess_separator(lines: list[str]) -> str:
    """The most frequent one outside quotes, in the first line that has any."""
    for line in lines:
        bare = re.sub(r'"[^"]*(?:"|$)', "", line)
        most = max(map(bare.count, _CSV_SEPARATORS))
        candidates = [separator for separator in _CSV_SEPARATORS if most and bare.count(separator) == most]
        if len(candidates) > 1:
            raise InputError(f"its cells may end at {' or '.join(map(repr, candidates))}: use --csv-separator")
        if candidates:
            return candidates[0]
    return ","


def _check_utf8(text: str) -> None:
    if not text.isascii() and (wrong := _NOT_UTF8.search(text)):
        raise InputError(f"byte 0x{ord(wrong[0]) & 0xFF:02x} is not UTF-8; name the encoding, as in --encoding cp1252")
