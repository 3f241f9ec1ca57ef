"""Opens exported files, and writes new ones that are complete or do not exist."""

from __future__ import annotations

import os
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, TextIO, cast

from corral.subtrees.errors import SubtreeError
from corral.subtrees.lines import LINE_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

STANDARD: Final = "-"
"""The name that stands for standard input and output."""


@contextmanager
def replacing(path: Path, *, overwrite: bool) -> Iterator[TextIO]:
    """A new file that gets its name when it is complete and on the disk. Raises SubtreeError if ``path`` exists."""
    if path.exists() and not overwrite:
        raise SubtreeError(f"{path} exists: --overwrite replaces it")
    descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    try:
        with open(descriptor, "w", encoding="utf-8", newline="\n") as file:  # noqa: PTH123 - a descriptor, not a path
            yield file
            file.flush()
            os.fsync(file.fileno())
        if overwrite:
            Path(name).replace(path)
        else:
            _name_new_file(Path(name), path)
    finally:
        Path(name).unlink(missing_ok=True)


def _name_new_file(written: Path, path: Path) -> None:
    """Give a file its name. Raises FileExistsError if another process has created that name meanwhile."""
    try:
        path.hardlink_to(written)
    except FileExistsError:
        raise
    except OSError:
        # FAT, exFAT and some network file systems have no hard links. An empty file reserves the name instead.
        path.touch(exist_ok=False)
        written.replace(path)


@contextmanager
def opened(name: str | os.PathLike[str]) -> Iterator[BinaryIO]:
    """An exported file, for reading it twice. ``-`` is standard input, which is copied for that."""
    with ExitStack() as stack:
        if name != STANDARD:
            yield stack.enter_context(Path(name).open("rb"))
            return
        kept = stack.enter_context(tempfile.TemporaryFile())
        # The readers refuse a line that is too long, so the copy ends there.
        while line := sys.stdin.buffer.readline(LINE_BYTES_MAX + 1):
            kept.write(line)
            if len(line) > LINE_BYTES_MAX:
                break
        kept.seek(0)
        yield cast("BinaryIO", kept)
