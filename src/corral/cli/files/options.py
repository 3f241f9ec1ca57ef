"""What the tools for files have in common: arguments, error messages, output."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import click

from corral.system.errors import DiskError, StorageError

existing_files: Final = click.Path(exists=True, dir_okay=False, path_type=Path)


def parse_zxid(context: click.Context, parameter: click.Parameter, value: str) -> int:
    """The callback of an option that takes a zxid: a decimal number, or a hexadecimal one after ``0x``."""
    try:
        return int(value, 0)
    except ValueError:
        raise click.BadParameter(f"{value!r} is not a zxid: write 0x… or a decimal number") from None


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


@contextmanager
def report_storage_errors() -> Iterator[None]:
    """Turn errors of disks and files into a message and exit status 1."""
    try:
        yield
    except StorageError as error:
        raise click.ClickException(str(error)) from error
    except BrokenPipeError:
        # The reader of our output, such as `head`, has ended.
        raise
    except OSError as error:
        path = Path(str(error.filename or "."))
        raise click.ClickException(str(DiskError("read or write the file", error, path))) from error
