"""Finds the parts of JSON text and lays it out without decoding it, so that numbers keep their digits."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_SPACE: Final = re.compile(r"[ \t\r\n]*")
STRING: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"')
_STRING_OR_SPACE: Final = re.compile(rf"({STRING.pattern})|[ \t\r\n]+")
_MEMBER: Final = re.compile(rf"\s*[{{,]\s*({STRING.pattern})\s*:\s*({STRING.pattern}|[\w.+-]+)?")
"""A name, and its value unless that is an object or an array."""
# Only the end of a value matters here, and int() refuses thousands of digits.
_SCANNER: Final = json.JSONDecoder(parse_int=len, parse_float=len)


_TOKEN: Final = re.compile(rf'{STRING.pattern}|\{{\s*\}}|\[\s*\]|[{{}}\[\],:]|[^\s"{{}}\[\],:]+')
_INDENT_MAX: Final = 40


def skip_space(text: str, position: int) -> int:
    """The position of the next character that is not white space."""
    space = _SPACE.match(text, position)
    return space.end() if space else position


def value_end(text: str, position: int) -> int:
    """The end of the value that begins at a position. Raises json.JSONDecodeError."""
    try:
        return _SCANNER.raw_decode(text, position)[1]
    except RecursionError:
        raise json.JSONDecodeError("Nested too deeply", text, position) from None


def members(text: str) -> Iterator[tuple[str, str]]:
    """The name and the value's text of each member of a valid JSON object, with repeated names."""
    position = 0
    while member := _MEMBER.match(text, position):
        name, value = member.groups()
        position = member.end()
        if value is None:
            value = text[position : value_end(text, position)]
            position += len(value)
        yield unquote(name), value


def unquote(text: str) -> str:
    """The content of a valid JSON string."""
    return str(json.loads(text)) if "\\" in text else text[1:-1]


def check_document(text: str) -> None:
    """Raise json.JSONDecodeError unless the text is one JSON value."""
    end = value_end(text, skip_space(text, 0))
    if end < len(text) and (end := skip_space(text, end)) < len(text):
        raise json.JSONDecodeError("Extra data", text, end)


def is_document(text: str) -> bool:
    """Whether the text is one JSON value."""
    try:
        check_document(text)
    except json.JSONDecodeError:
        return False
    return True


def elements(text: str) -> Iterator[str]:
    """The text of each element of a valid JSON array."""
    position = skip_space(text, skip_space(text, 0) + 1)
    while position < len(text) and text[position] != "]":
        end = value_end(text, position)
        yield text[position:end]
        position = skip_space(text, skip_space(text, end) + 1)


def on_one_line(text: str) -> str:
    """Valid JSON text as it is, or without its white space if it has several lines."""
    return _STRING_OR_SPACE.sub(r"\1", text) if "\n" in text or "\r" in text else text


def lay_out(text: str) -> str:
    """Valid JSON on many lines. Only white space changes."""
    parts = []
    depth = 0
    for token in _TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        line = "\n" + "  " * min(depth, _INDENT_MAX)
        if token in ("{", "[", ","):
            parts.append(token + line)
        elif token in ("}", "]"):
            parts.append(line + token)
        else:
            parts.append(": " if token == ":" else token)
    return "".join(parts)


def unescape(text: str) -> str:
    r"""Valid JSON with letters in place of ``\u`` escapes, which many producers write for all that is not ASCII."""
    if "\\u" not in text:
        return text
    text = STRING.sub(lambda string: json.dumps(json.loads(string[0]), ensure_ascii=False), text)
    # Half a surrogate pair cannot be sent to a browser, so it stays an escape.
    return text.encode("utf-8", "backslashreplace").decode()
