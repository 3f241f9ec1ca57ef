"""What commands print: lines, tables for people, JSON for programs, and errors in one line."""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import click

from corral.ops.reporter import Reporter
from corral.system.errors import DiskError, StorageError

INCOMPLETE: Final = 3
"""The exit status when everything possible was done, and something is missing."""
TERMINAL: Final = Reporter(click.echo, functools.partial(click.echo, err=True))
"""Prints the progress of operations."""


def print_error(message: str) -> None:
    """Print a line on standard error."""
    click.echo(message, err=True)


def write_line(text: str) -> None:
    """Print a line on standard output. ``click.echo`` would flush each line, which takes most of the time of a dump."""
    try:
        sys.stdout.write(f"{text}\n")
    except BrokenPipeError:
        raise
    except OSError as error:
        raise click.ClickException(f"cannot write the output: {error.strerror}") from error


def print_json(value: dict[str, Any]) -> None:
    """Print a JSON object on one line."""
    write_line(json.dumps(value, ensure_ascii=False))


def print_rows(columns: Sequence[str], rows: Sequence[Sequence[Any]], *, as_json: bool) -> None:
    """Print rows under their titles, numbers to the right. In JSON the titles are keys."""
    if as_json:
        for row in rows:
            print_json({title.lower().replace(" ", "_"): value for title, value in zip(columns, row, strict=True)})
        return
    cells = [[_cell(value) for value in row] for row in rows]
    numbers = [n for n in range(len(columns)) if rows and all(isinstance(row[n], int | None) for row in rows)]
    for line in align([columns, *cells], numbers):
        write_line(line)


def align(rows: Sequence[Sequence[str]], right: Container[int] = ()) -> Iterator[str]:
    """The lines of a table. ``right`` has the indexes of the columns that are aligned to the right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = (text.rjust(widths[n]) if n in right else text.ljust(widths[n]) for n, text in enumerate(row))
        yield "  ".join(cells).rstrip()


def _cell(value: Any) -> str:
    if value is None:
        return "-"
    if isinstance(value, (list, tuple)):
        return ",".join(map(str, value)) or "-"
    return printable(str(value))


def printable(text: str) -> str:
    """Text without characters that would control a terminal."""
    return text if text.isprintable() else "".join(each if each.isprintable() else repr(each)[1:-1] for each in text)


@contextmanager
def report_errors(*kinds: type[Exception]) -> Iterator[None]:
    """Turn errors whose text is for the user into a message and exit status 1."""
    try:
        yield
    except kinds as error:
        raise click.ClickException(str(error)) from error


@contextmanager
def report_storage_errors() -> Iterator[None]:
    """Turn errors of disks and files into a message and exit status 1."""
    try:
        with report_errors(StorageError):
            yield
    except BrokenPipeError:
        # The reader of our output, such as `head`, has ended.
        raise
    except OSError as error:
        path = Path(str(error.filename or "."))
        raise click.ClickException(str(DiskError("read or write the file", error, path))) from error
