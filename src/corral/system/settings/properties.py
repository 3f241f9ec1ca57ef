"""Parse Java properties files, such as ``zoo.cfg`` (source: the documentation of java.util.Properties.load).

Lines end with LF, CR or both. Spaces at the beginning of a line are ignored. A line that begins with ``#`` or ``!`` is
a comment. A line that ends with an odd number of backslashes continues on the next one. A key ends at the first ``=``,
``:`` or space without a backslash before it.

The library javaproperties does the same, but importing it takes a good part of a server's start. Tests compare both.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

_SPACES: Final = " \t\f"
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_ESCAPE: Final = re.compile(r"\\(u.{0,4}|.)")
_UNIT: Final = re.compile(r"u[0-9A-Fa-f]{4}")
_SURROGATES: Final = re.compile("[\ud800-\udbff][\udc00-\udfff]")
_ESCAPED: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


class InvalidEscapeError(ValueError):
    """A ``\\u`` without four hexadecimal digits; ``escape`` is its text."""

    def __init__(self, escape: str) -> None:
        super().__init__(f"{escape} is not a valid escape; a character is \\u and four hexadecimal digits")
        self.escape = escape


class LogicalLine(NamedTuple):
    """A line, joined with the lines that continue it."""

    source: str
    """The text in the file, with its line ends."""
    content: str
    """The text without leading spaces, line ends and continuation marks; empty for comments and empty lines."""

    def setting(self) -> tuple[str, str] | None:
        """Key and value; None for a comment or an empty line. Raises InvalidEscapeError."""
        content = self.content
        if not content:
            return None
        at = 0
        while at < len(content) and content[at] not in "=: \t\f":
            at += 2 if content[at] == "\\" else 1
        value = content[at:].lstrip(_SPACES)
        if value.startswith(("=", ":")):
            value = value[1:].lstrip(_SPACES)
        return _unescaped(content[:at]), _unescaped(value)


def parse(text: str) -> Iterator[LogicalLine]:
    """All lines of a file, in order. Their sources together are the whole file."""
    lines = (line[0] for line in _LINE.finditer(text))
    for source in lines:
        content = _stripped(source)
        if content.startswith(("#", "!")):
            content = ""
        sources, contents = [source], []
        while _continues(content):
            contents.append(content[:-1])
            sources.append(next(lines, ""))
            content = _stripped(sources[-1])
        yield LogicalLine("".join(sources), "".join([*contents, content]))


def settings(text: str) -> dict[str, str]:
    """The settings of a file. The last value of a key wins. Raises InvalidEscapeError."""
    return dict(setting for line in parse(text) if (setting := line.setting()) is not None)


def _stripped(line: str) -> str:
    return line.lstrip(_SPACES).rstrip("\r\n")


def _continues(content: str) -> bool:
    return content.endswith("\\") and (len(content) - len(content.rstrip("\\"))) % 2 == 1


def _unescaped(text: str) -> str:
    if "\\" in text:
        text = _ESCAPE.sub(_character, text)
    return _SURROGATES.sub(lambda pair: pair[0].encode("utf-16", "surrogatepass").decode("utf-16"), text)


def _character(escape: re.Match[str]) -> str:
    name = escape[1]
    if not name.startswith("u"):
        return _ESCAPED.get(name, name)
    if not _UNIT.fullmatch(name):
        raise InvalidEscapeError(escape[0])
    return chr(int(name[1:], 16))
