"""Shows the progress of long commands at a terminal."""

from __future__ import annotations

import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.cli.shell.output import Output


@contextmanager
def progress(output: Output, doing: str, total: int | None = None) -> Iterator[Callable[[int], None]]:
    """A progress bar on standard error while the block runs. It is shown only at a terminal, and not with ``--json``.

    The block gets a function, and calls it with the number of znodes that have been done since the last call. Without a
    ``total``, only the number is shown.
    """
    if output.as_json or not sys.stderr.isatty():
        yield _not_shown
        return
    # This library takes time to load, so it is imported only when it is needed.
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    console = Console(file=sys.stderr)
    # Results are printed meanwhile. By default, the library would redirect them to standard error.
    with Progress(*columns, console=console, transient=True, redirect_stdout=False) as bar:
        task = bar.add_task(doing, total=total)
        yield lambda done: bar.advance(task, done)


def _not_shown(done: int) -> None:
    return
