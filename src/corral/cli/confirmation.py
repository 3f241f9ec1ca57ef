"""Destructive commands show what they will delete and ask, if a person is there to answer."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask, even at a terminal.")


def is_interactive() -> bool:
    """Whether a question would be seen, and could be answered."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def confirm(question: str, preview: Callable[[], Iterable[str]], *, yes: bool) -> None:
    """At a terminal, print the lines of ``preview`` and ask. Raises click.Abort unless the answer is yes."""
    if yes or not is_interactive():
        return
    for line in preview():
        click.echo(line, err=True)
    click.confirm(question, abort=True, err=True)


def confirm_deletion(preview: Callable[[], Iterable[str]], *, dry_run: bool, yes: bool) -> None:
    """As :func:`confirm`. A dry run prints ``preview`` as its result, and ends the command."""
    if dry_run:
        click.echo("\n".join(preview()))
        raise click.exceptions.Exit
    confirm("Delete?", preview, yes=yes)
