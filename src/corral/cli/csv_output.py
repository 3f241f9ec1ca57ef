"""CSV for programs, which has every cell as it is, or for spreadsheets, which would change some text."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import click

if TYPE_CHECKING:
    from collections.abc import Iterable

_FORMULA: Final = re.compile(r"[\t\r]|\s*[=+\-@]")
_NUMBER_LIKE: Final = re.compile(
    r"\s*(?:[$€£(]?[\d.,][\d.,:/\-+eET%) ]*(?:[AP]M)?|TRUE|FALSE|(?:JAN|FEB|MAR|APR|MAY|JUN|JUL|AUG|SEP|OCT|NOV|DEC)"
    r"[A-Z]{0,6}[ \-]?\d{1,4})\s*\Z",
    re.IGNORECASE,
)
"""A spreadsheet makes numbers or dates of these: 007, 1e5, 1-2, SEPT2."""
_SIGNED_NUMBER: Final = re.compile(r"[+-][\d.,]+")
_KEPT_INTEGER: Final = re.compile(r"0|[1-9]\d{0,10}")

spreadsheet_option = click.option(
    "--spreadsheet",
    "--escape-formulas",
    "for_spreadsheet",
    is_flag=True,
    help="With --csv: put ' before text that a spreadsheet would take for a formula, a number or a date.",
)


class CsvCells:
    """Prepares the cells of one CSV file."""

    def __init__(self, *, for_spreadsheet: bool) -> None:
        self._for_spreadsheet = for_spreadsheet
        self._has_warned = False

    def row(self, cells: Iterable[Any]) -> tuple[Any, ...]:
        """The cells to write. If they stay as they are, the first formula gets a warning."""
        row = tuple(cells)
        if self._for_spreadsheet:
            return tuple(f"'{cell}" if isinstance(cell, str) and _would_change(cell) else cell for cell in row)
        if not self._has_warned and any(isinstance(cell, str) and _is_formula(cell) for cell in row):
            self._has_warned = True
            click.echo("Warning: a spreadsheet would run some text as a formula; --spreadsheet prevents it", err=True)
        return row


def _is_formula(text: str) -> bool:
    return bool(_FORMULA.match(text)) and not _SIGNED_NUMBER.fullmatch(text)


def _would_change(text: str) -> bool:
    return bool(_FORMULA.match(text) or (_NUMBER_LIKE.match(text) and not _KEPT_INTEGER.fullmatch(text)))
