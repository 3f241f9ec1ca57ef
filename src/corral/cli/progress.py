"""Progress of long commands on standard error."""

from __future__ import annotations

import sys
from collections import deque
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from rich.progress import Progress


class RecentRate:
    """How fast a count has grown in the last ``window_s`` seconds."""

    def __init__(self, window_s: float, clock: Callable[[], float]) -> None:
        self._window_s, self._clock = window_s, clock
        self._seen: deque[tuple[float, int]] = deque()

    def update(self, count: int) -> float:
        """Add the present count. Returns its growth per second."""
        now = self._clock()
        self._seen.append((now, count))
        while len(self._seen) > 2 and self._seen[1][0] <= now - self._window_s:
            self._seen.popleft()
        since, before = self._seen[0]
        return (count - before) / (now - since) if now > since else 0.0


def make_bar(*, has_count: bool = False) -> Progress:
    """A bar that disappears at its end. Without ``has_count`` its description has the figures."""
    # This library takes time to load, so it is imported only when it is needed.
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

    text = TextColumn("{task.description}")
    columns = (text, BarColumn(), MofNCompleteColumn(), TimeElapsedColumn()) if has_count else (BarColumn(20), text)
    # Results are printed meanwhile. By default, the library would redirect them to standard error.
    return Progress(*columns, console=Console(file=sys.stderr), transient=True, redirect_stdout=False)


@contextmanager
def counting_bar(doing: str, total: int | None, *, is_hidden: bool) -> Iterator[Callable[[int], None]]:
    """A bar while the block runs, at a terminal. The block gets a function that takes how many more items are done."""
    if is_hidden or not sys.stderr.isatty():
        yield lambda _: None
        return
    with make_bar(has_count=True) as bar:
        task = bar.add_task(doing, total=total)
        yield lambda done: bar.advance(task, done)


def progress(
    doing: str, total: int | None = None, *, is_alone: bool = False, is_hidden: bool = False
) -> AbstractContextManager[Callable[[int], None]]:
    """A bar, unless the results go to the same terminal. ``is_alone`` means that the block prints nothing."""
    return counting_bar(doing, total, is_hidden=is_hidden or (sys.stdout.isatty() and not is_alone))
