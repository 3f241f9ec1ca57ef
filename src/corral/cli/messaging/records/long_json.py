"""Splits JSON input that is too long to be parsed at once, such as an array of a million records."""

from __future__ import annotations

import itertools
import json
from typing import TYPE_CHECKING, Final

from corral.cli.messaging.records.input_file import PIECE_CHARACTERS, VALUES_MAX, InputError
from corral.system.documents import LimitError, check_json
from corral.system.json_text import on_one_line, skip_space, value_end

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.cli.messaging.records.input_file import InputFile

_TOKEN_CHARACTERS: Final = 16
"""A cut within a number, a keyword or an escape is at most this far from the position of the parser."""
_NESTING_MAX: Final = 1000
"""Python's parser gives up here."""


def check_values(text: str) -> None:
    """Raise InputError if long JSON text would need too much memory once it is parsed."""
    if len(text) > PIECE_CHARACTERS:
        try:
            check_json(text, nesting_max=_NESTING_MAX, values_max=VALUES_MAX)
        except LimitError as error:
            raise InputError(str(error)) from None


class LongJson:
    """Holds only the current document or array element, and what was read ahead of it."""

    def __init__(self, text: str, line: int, pieces: Iterator[str], source: InputFile) -> None:
        """``text`` begins in ``line``, and ``pieces`` continue it."""
        self._text = _with_line_feeds(text)
        self._position = 0
        self._pieces = pieces
        self._source = source
        self._is_checked = False
        self._array = ""
        self._element = 0
        self.line = line
        """The number of the line that is being read."""

    @property
    def location(self) -> str:
        """Where the current record begins, for messages."""
        return f"element {self._element} of the array in {self._array}" if self._array else f"line {self.line}"

    def records(self) -> Iterator[str]:
        """Each document, or each element if it is an array, until no text is left over. Raises InputError."""
        while self._skip_space():
            if self._text[self._position] == "[":
                yield from self._elements()
            else:
                yield from self._value()

    def _elements(self) -> Iterator[str]:
        self._array, self._element = self.location, 1
        self._position += 1
        if self._next_character() != "]":
            for self._element in itertools.count(1):
                yield from self._value()
                if (following := self._next_character()) == "]":
                    break
                if following != ",":
                    raise InputError("it is not JSON: a comma or a closing bracket must follow it")
                self._position += 1
                self._next_character()
        self._position += 1
        self._array = ""

    def _value(self) -> Iterator[str]:
        while True:
            if not self._is_checked:
                self._check_value()
            try:
                end = value_end(self._text, self._position)
            except json.JSONDecodeError as error:
                is_cut = error.msg.startswith("Unterminated") or error.pos + _TOKEN_CHARACTERS > len(self._text)
                if not (is_cut and self._read_more()):
                    raise InputError(f"it is not JSON: {error.msg}") from None
                continue
            may_go_on = self._text[end - 1].isdigit() and end + _TOKEN_CHARACTERS > len(self._text)
            if not (may_go_on and self._read_more()):
                break
        self._source.check_size(end - self._position)
        yield on_one_line(self._text[self._position : end])
        self._move_to(end)

    def _check_value(self) -> None:
        """Count the values of the current record if it is long. Text that follows a short one must not count."""
        self._is_checked = True
        try:
            check_values(self._text[self._position :])
        except InputError as too_many:
            try:
                value_end(self._text[self._position : self._position + PIECE_CHARACTERS], 0)
            except json.JSONDecodeError:
                raise too_many from None

    def _next_character(self) -> str:
        """The next character that is not white space; empty at the end of the input."""
        while not self._skip_space() and self._read_more():
            pass
        return self._text[self._position : self._position + 1]

    def _skip_space(self) -> bool:
        """Return whether text is left."""
        self._move_to(skip_space(self._text, self._position))
        return self._position < len(self._text)

    def _move_to(self, position: int) -> None:
        self.line += self._text.count("\n", self._position, position)
        self._position = position

    def _read_more(self) -> bool:
        """Double the unparsed text, so that a long record is scanned only a few times. False at the end."""
        rest = self._text[self._position :]
        self._source.check_size(len(rest))
        more, missing = [], max(min(len(rest), self._source.limit_bytes - len(rest)), 1)
        while missing > 0 and (piece := next(self._pieces, "")):
            more.append(piece)
            missing -= len(piece)
        if more:
            self._text, self._position = rest + _with_line_feeds("".join(more)), 0
            self._is_checked = len(self._text) <= PIECE_CHARACTERS
        return bool(more)


def _with_line_feeds(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n")
