"""Messages as the page shows, filters and exports them."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from corral.console.messaging.contents import Contents
from corral.console.messaging.filters import parse_condition, text_filter
from corral.console.messaging.internal_topics import read_internal, read_marker
from corral.kafka.records.json_lines import format_record
from corral.schemas.json_values import to_json

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.console.messaging.records import FoundRecord
    from corral.schemas.collection import Decoder

_PREVIEW_CHARS: Final = 400
_WHOLE_CHARS: Final = 2_000_000
_HIDDEN: Final = "hidden"


@dataclass(frozen=True)
class Reading:
    """How the messages of a topic are read."""

    topic: str
    key_format: str = "auto"
    value_format: str = "auto"
    key_decoder: Decoder | None = None
    value_decoder: Decoder | None = None
    shows_contents: bool = True


class Message:
    """A record with decoded contents. Nothing is decoded before it is asked for."""

    def __init__(self, found: FoundRecord, reading: Reading) -> None:
        self.found = found
        self._reading = reading

    @cached_property
    def _internal(self) -> tuple[Any, Any] | None:
        if self.found.is_marker:
            return {"type": read_marker(self.found.record)}, None
        return read_internal(self._reading.topic, self.found.record) if self._reading.key_format == "auto" else None

    @cached_property
    def key(self) -> Contents:
        """The key."""
        record = self.found.record
        return Contents(record.key, self._reading.key_format, self._reading.key_decoder, record.headers)

    @cached_property
    def contents(self) -> Contents:
        """The value."""
        record = self.found.record
        return Contents(record.value, self._reading.value_format, self._reading.value_decoder, record.headers)

    def part(self, name: str) -> Any:
        """What conditions compare."""
        record = self.found.record
        match name:
            case "key":
                return self._internal[0] if self._internal else self.key.value
            case "value":
                return self._internal[1] if self._internal else self.contents.value
            case "headers":
                return {name: Contents(value).value for name, value in record.headers}
            case "partition":
                return self.found.partition
            case "offset":
                return record.offset
            case "time":
                return record.timestamp
        return self.found.size

    def text(self, name: str) -> tuple[str, str]:
        """The name of the format and the text of key or value."""
        if self._internal is not None:
            value = self._internal[name == "value"]
            return "record of the brokers", "" if value is None else json.dumps(value, ensure_ascii=False)
        contents = self.key if name == "key" else self.contents
        return contents.format, contents.text

    def matches(self, name: str, test: Callable[[str], bool]) -> bool:
        """Whether a test holds for key or value."""
        if self._internal is not None:
            return test(self.text(name)[1])
        return (self.key if name == "key" else self.contents).matches(test)

    def _lines(self, name: str) -> str:
        if self._internal is not None:
            value = self._internal[name == "value"]
            return "" if value is None else to_json(value, indent=2)
        return (self.key if name == "key" else self.contents).lines

    def as_row(self) -> dict[str, Any]:
        """For the list: long texts are cut off."""
        record = self.found.record
        row: dict[str, Any] = {
            "partition": self.found.partition,
            "offset": record.offset,
            "time": record.timestamp,
            "size": self.found.size,
            "headers": len(record.headers),
            "is_marker": self.found.is_marker,
        }
        for name in ("key", "value"):
            if not self._reading.shows_contents:
                row[name], row[f"{name}_format"] = "", _HIDDEN
                continue
            row[f"{name}_format"], text = self.text(name)
            row[name] = text[:_PREVIEW_CHARS]
        return row

    def as_whole(self) -> dict[str, Any]:
        """For the page of one message, with the bytes for sending it again."""
        record = self.found.record
        whole = self.as_row() | {
            "compression": self.found.codec,
            "producer": self.found.producer_id if self.found.producer_id >= 0 else None,
            "is_transactional": self.found.is_transactional,
        }
        if not self._reading.shows_contents:
            return whole | {"headers": []}
        for name, part in (("key", self.key), ("value", self.contents)):
            data, lines = part.data, self._lines(name)
            whole[name], whole[f"{name}_is_cut"] = lines[:_WHOLE_CHARS], len(lines) > _WHOLE_CHARS
            whole[f"{name}_edit"] = dict(zip(("encoding", "text"), part.editable(), strict=True)) if data else None
            whole[f"{name}_size"] = None if data is None else len(data)
            whole[f"{name}_base64"] = None if data is None else base64.b64encode(data).decode()
        whole["headers"] = []
        for name, value in record.headers:
            contents = Contents(value)
            encoded = None if value is None else base64.b64encode(value).decode()
            header = {"name": name, "text": contents.text, "format": contents.format, "value_base64": encoded}
            if not name.isprintable():
                header["name_base64"] = base64.b64encode(name.encode(errors="surrogateescape")).decode()
            whole["headers"].append(header)
        return whole

    def as_line(self) -> bytes:
        """For a file that ``corral topic produce --json`` reads."""
        return format_record(self._reading.topic, self.found.partition, self.found.record)


def _header_matches(name: str, data: bytes | None, test: Callable[[str], bool]) -> bool:
    return Contents(data).matches(lambda text: test(f"{name}={text}".encode("utf-8", "replace").decode()))


def make_filter(
    reading: Reading, key: str, value: str, header: str, condition: str, until_ms: int | None
) -> Callable[[FoundRecord], bool]:
    """Whether a record fits to everything that a person has given; empty texts fit to all. Raises ConsoleError."""
    tests: list[Callable[[Message], bool]] = []
    if until_ms is not None:
        tests.append(lambda message: message.found.record.timestamp <= until_ms)
    if key:
        fits_key = text_filter(key)
        tests.append(lambda message: message.matches("key", fits_key))
    if header:
        # NAME=VALUE looks for both, other text for either.
        fits_header = text_filter(header)
        tests.append(lambda message: any(_header_matches(*each, fits_header) for each in message.found.record.headers))
    if value:
        fits_value = text_filter(value)
        tests.append(lambda message: message.matches("value", fits_value))
    if condition.strip():
        holds = parse_condition(condition)
        tests.append(lambda message: holds(message.part))
    if not tests:
        return lambda _: True

    def keep(found: FoundRecord) -> bool:
        message = Message(found, reading)
        return all(test(message) for test in tests)

    return keep
