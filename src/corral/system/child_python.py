"""Starts Python in a child process.

By default ``python -m`` imports from the working directory first, so a stray ``uvicorn.py`` there would be run.
"""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_SAFE_PATH: Final = "PYTHONSAFEPATH"


def python_command(*arguments: str) -> list[str]:
    """The command line for this interpreter, without the working directory in its module path."""
    return [sys.executable, "-P", *arguments]


@contextmanager
def safe_module_path() -> Iterator[None]:
    """Give ``-P`` through the environment, for children whose command line is made by ``multiprocessing``."""
    if os.environ.get(_SAFE_PATH):
        yield
        return
    os.environ[_SAFE_PATH] = "1"
    try:
        yield
    finally:
        os.environ.pop(_SAFE_PATH, None)
