"""Progress messages of operations that take a while."""

from collections.abc import Callable
from typing import NamedTuple


class Reporter(NamedTuple):
    """Receives lines for the user while an operation runs."""

    info: Callable[[str], None]
    error: Callable[[str], None]


def counted(count: int, noun: str) -> str:
    """A number with a noun that has a regular plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"
