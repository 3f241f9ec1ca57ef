"""Results of commands: a table for people, or one JSON object on a line for programs."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any

import click

from corral.cli.files.options import print_json, write_line
from corral.cli.progress import counting_bar

json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object for each row.")
dry_run_option = click.option("--dry-run", is_flag=True, help="Only print what would happen.")


def print_rows(columns: Sequence[str], rows: Sequence[Sequence[Any]], *, as_json: bool) -> None:
    """Print rows under their titles, numbers to the right. In JSON the titles are keys."""
    if as_json:
        for row in rows:
            print_json({title.lower().replace(" ", "_"): value for title, value in zip(columns, row, strict=True)})
        return
    cells = [[_cell(value) for value in row] for row in rows]
    widths = [
        max(len(title), *(len(row[n]) for row in cells)) if cells else len(title) for n, title in enumerate(columns)
    ]
    is_number = [
        bool(rows) and all(isinstance(row[n], int) or row[n] is None for row in rows) for n in range(len(columns))
    ]
    for line in (list(columns), *cells):
        padded = (
            text.rjust(width) if right else text.ljust(width)
            for text, width, right in zip(line, widths, is_number, strict=True)
        )
        write_line("  ".join(padded).rstrip())


def _cell(value: Any) -> str:
    if value is None:
        return "-"
    if isinstance(value, (list, tuple)):
        return ",".join(map(str, value)) or "-"
    return printable(str(value))


def printable(text: str) -> str:
    """Text without characters that would control a terminal."""
    return text if text.isprintable() else "".join(each if each.isprintable() else repr(each)[1:-1] for each in text)


def split_names(context: click.Context, option: click.Parameter, text: str | None) -> tuple[str, ...]:
    """The callback of an option that takes different names with commas between them."""
    names = () if text is None else tuple(name.strip() for name in text.split(","))
    if len(set(names)) < len(names):
        raise click.BadParameter(f"{text!r} has a name twice")
    return names


def progress(
    doing: str, total: int | None = None, *, is_alone: bool = False, is_hidden: bool = False
) -> AbstractContextManager[Callable[[int], None]]:
    """A bar of records, unless they go to the same terminal. ``is_alone`` means that the block prints nothing."""
    return counting_bar(doing, total, is_hidden=is_hidden or (sys.stdout.isatty() and not is_alone))
