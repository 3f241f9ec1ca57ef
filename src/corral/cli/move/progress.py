"""Shows on a terminal how far ``corral move run`` is."""

from __future__ import annotations

import sys
import time
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from corral.cli.progress import RecentRate, make_bar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_SPEED_OVER_S: Final = 10.0


class Speed:
    """Describes the progress of the last seconds."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._rate = RecentRate(_SPEED_OVER_S, clock)

    def describe(self, copied: int, left: int) -> str:
        """What was copied since the start, what is left, and for how long."""
        speed = self._rate.update(copied)
        text = f"{copied:,} records copied"
        if not left:
            return f"{text}. The target has everything; following until Ctrl-C"
        text += f", {left:,} left"
        if speed <= 0:
            return text
        return f"{text}, {speed:,.0f} a second, {timedelta(seconds=round(left / speed))} to go"


@contextmanager
def copying_bar() -> Iterator[Callable[[int, int | None], None] | None]:
    """A bar on standard error while the block runs; None if that is not a terminal.

    The block gets a function that takes how many records were copied, and how many are left; None: not known yet. Log
    messages go above the bar if logging is set up within the block.
    """
    if not sys.stderr.isatty():
        yield None
        return

    speed = Speed()
    with make_bar() as bar:
        task = bar.add_task("comparing both clusters", total=None)

        def show(copied: int, left: int | None) -> None:
            if left is not None:
                total = max(copied + left, 1)
                bar.update(task, description=speed.describe(copied, left), completed=total - left, total=total)

        yield show
