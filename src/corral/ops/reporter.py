"""Progress messages of operations that take a while."""

from collections.abc import Callable
from typing import NamedTuple


class Reporter(NamedTuple):
    """Receives lines for the user while an operation runs."""

    info: Callable[[str], None]
    error: Callable[[str], None]
