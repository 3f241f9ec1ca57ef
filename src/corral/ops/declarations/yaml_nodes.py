"""Parses YAML into nodes that keep their lines, and their scalars as text.

The reader of a field decides what a scalar means, so a topic may be named ``no`` or ``1e3``. No message quotes the
text, because it may be a password.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import yaml

from corral.ops.declarations.model import DeclarationError
from corral.system.documents import NESTING_MAX, VALUES_MAX
from corral.system.settings.misspellings import printable_key

if TYPE_CHECKING:
    from collections.abc import Iterator

_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_NULLS: Final = ("", "~", "null", "Null", "NULL")
_TEXT_TAGS: Final = ("!", "tag:yaml.org,2002:str")
_TAGS: Final = frozenset(
    {None, *_TEXT_TAGS, *(f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null", "seq", "map"))}
)
_MERGE: Final = "<<"
_BYTE_ORDER_MARKS: Final = re.compile("(?m)^\ufeff")
"""Files that were concatenated have one at the start of each part."""
_NOT_SPACE: Final = re.compile(r"[^ \t\r\n]")
_ESCAPES: Final = re.compile(r"\\\\|\\u(?i:d[89ab]..)\\u(?i:d[c-f]..)")
"""An escaped backslash, or a surrogate pair."""
_INVISIBLE: Final = {"\t": "a tab", "\xa0": "a no-break space"}


@dataclass(slots=True)
class Node:
    """A value of a document. The line of a mapping's value is that of its key."""

    value: str | list[Node] | dict[str, Node] | None
    line: int
    is_plain: bool = False
    """Whether it is a scalar without quotes, which may stand for a number or a boolean."""


class _InvalidError(Exception):
    def __init__(self, line: int, text: str) -> None:
        super().__init__(f"{line}: {text}")


@dataclass(slots=True)
class _Collection:
    """A sequence or mapping whose end has not been read."""

    line: int
    anchor: str | None
    values_before: int
    items: list[Node] = field(default_factory=list)
    """In a mapping, keys and values take turns."""


def parse_documents(content: bytes, file: str) -> list[Node]:
    """Parse the documents of a file in UTF-8, UTF-16 or UTF-32. Raises DeclarationError."""
    try:
        text = _json_as_yaml(_decode(content))
        try:
            return list(_compose(iter(_LOADER(text).get_event, None)))
        except yaml.MarkedYAMLError as error:
            marks = [mark.line + 1 for mark in (error.problem_mark, error.context_mark) if mark is not None] or [1]
            start = f" (in what begins in line {marks[-1]})" if marks[-1] != marks[0] else ""
            hint = _hint_at_invisible(text, marks)
            raise _InvalidError(marks[0], f"this is not valid YAML: {error.problem}{start}{hint}") from None
        except yaml.YAMLError:
            control = yaml.reader.Reader.NON_PRINTABLE.search(text)
            line = text.count("\n", 0, control.start() if control else 0) + 1
            raise _InvalidError(line, "this is not valid YAML: it has a control character") from None
    except _InvalidError as error:
        raise DeclarationError([f"{file}:{error}"]) from None


def _decode(content: bytes) -> str:
    # YAML detects its encoding as JSON does. PowerShell redirects output into files in UTF-16.
    encoding = json.detect_encoding(content)
    try:
        return _BYTE_ORDER_MARKS.sub("", content.decode(encoding))
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise _InvalidError(line, "this line has an unknown encoding; save the file as UTF-8") from None


def _json_as_yaml(text: str) -> str:
    """Rewrite the JSON that kubectl reads and YAML does not: several objects, as jq prints them, and surrogate pairs.

    The lines stay. Text that is not JSON is returned as it is.
    """
    start = _skip_space(text, 0)
    decoder, parts = json.JSONDecoder(), [text[:start]]
    while start < len(text):
        if text[start] != "{":
            return text
        try:
            end = _skip_space(text, decoder.raw_decode(text, start)[1])
        except (ValueError, RecursionError):
            return text
        parts.append(f"--- {text[start:end]}" if text[start - 1 : start] == "\n" else text[start:end])
        start = end
    return _ESCAPES.sub(lambda found: found[0] if found[0] == "\\\\" else json.loads(f'"{found[0]}"'), "".join(parts))


def _skip_space(text: str, start: int) -> int:
    return len(text) if (found := _NOT_SPACE.search(text, start)) is None else found.start()


def _hint_at_invisible(text: str, numbers: list[int]) -> str:
    lines = dict(enumerate(text.split("\n"), 1))
    for number in numbers:
        for character, name in _INVISIBLE.items():
            if character in lines.get(number, ""):
                return f"; line {number} has {name}"
    return ""


def _compose(events: Iterator[Any]) -> Iterator[Node]:
    """Build the nodes without recursion. An alias counts as all the values that it stands for."""
    stack: list[_Collection] = []
    anchors: dict[str, tuple[Node, int]] = {}
    values = 0
    for event in events:
        kind, line = type(event), event.start_mark.line + 1
        if getattr(event, "tag", None) not in _TAGS:
            raise _InvalidError(line, "YAML tags are not supported; quote a value that begins with !")
        if kind is yaml.ScalarEvent:
            is_plain = not event.style and event.tag not in _TEXT_TAGS
            node = Node(None if is_plain and event.value in _NULLS else event.value, line, is_plain)
            anchor, before = event.anchor, values
            values += 1
        elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
            if len(stack) >= NESTING_MAX:
                raise _InvalidError(line, f"it is nested deeper than {NESTING_MAX} levels")
            stack.append(_Collection(line, event.anchor, values))
            values += 1
            continue
        elif kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            ended = stack.pop()
            node = Node(_mapping(ended.items) if kind is yaml.MappingEndEvent else ended.items, ended.line)
            anchor, before = ended.anchor, ended.values_before
        elif kind is yaml.AliasEvent:
            if event.anchor not in anchors:
                raise _InvalidError(line, "this alias has no complete anchor; quote a value that begins with *")
            node, size = anchors[event.anchor]
            anchor, before = None, values
            values += size
        else:
            anchors.clear()
            continue
        if values > VALUES_MAX:
            raise _InvalidError(line, f"the file has more than {VALUES_MAX:,} values")
        if anchor is not None:
            anchors[anchor] = node, values - before
        if stack:
            stack[-1].items.append(node)
        elif node.value is not None:
            yield node


def _mapping(items: list[Node]) -> dict[str, Node]:
    members: dict[str, Node] = {}
    for key, node in zip(items[::2], items[1::2], strict=True):
        if not isinstance(key.value, str):
            raise _InvalidError(key.line, "a key must be text; render a template before you apply it")
        if key.value in members:
            name = key.value if key.value == _MERGE else printable_key(key.value)
            hint = "; is a line with --- missing?" if key.value in ("apiVersion", "kind") else ""
            raise _InvalidError(key.line, f"the key {name} is also in line {members[key.value].line}{hint}")
        members[key.value] = node if node.line == key.line else Node(node.value, key.line, node.is_plain)
    if (merged := members.pop(_MERGE, None)) is not None:
        for other in merged.value if isinstance(merged.value, list) else [merged]:
            if not isinstance(other.value, dict):
                raise _InvalidError(merged.line, f"{_MERGE} takes a mapping, or a list of mappings")
            members = other.value | members
    return members
