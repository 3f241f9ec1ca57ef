"""Progress messages of operations that take a while."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

REMINDER_S: Final = 30.0


class Reporter(NamedTuple):
    """Receives lines for the user while an operation runs."""

    info: Callable[[str], None]
    error: Callable[[str], None]


def counted(count: int, noun: str) -> str:
    """A number with a noun that has a regular plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


@contextmanager
def reminding(remind: Callable[[float], None]) -> Iterator[None]:
    """While a long block runs, a thread calls ``remind`` now and then with the seconds that have passed."""
    ended, begun_s = threading.Event(), time.monotonic()

    def run() -> None:
        while not ended.wait(REMINDER_S):
            remind(time.monotonic() - begun_s)

    thread = threading.Thread(target=run, name="reminder", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
