"""Files and directories that are deleted after a while, as ``file.delete.delay.ms`` says."""

from __future__ import annotations

import shutil
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from corral.system.clock import Clock
from corral.system.disk.filesystem import FileSystem, remove_if_present


class Trash:
    """What has to be deleted, and when."""

    def __init__(self, filesystem: FileSystem, clock: Clock) -> None:
        self._filesystem = filesystem
        self._clock = clock
        self._paths: deque[tuple[int, Path]] = deque()

    def add(self, paths: Sequence[Path], delay_ms: int = 0) -> None:
        """Delete files or directories after some milliseconds."""
        due_ms = self._clock.monotonic_ms() + delay_ms
        self._paths += [(due_ms, path) for path in paths]

    def due(self, short_of_space: Sequence[Path] = ()) -> Iterator[Path]:
        """Take out what has to be deleted now. In directories that are ``short_of_space``, that is everything."""
        now_ms = self._clock.monotonic_ms()
        for _ in range(len(self._paths)):
            due_ms, path = self._paths.popleft()
            if due_ms > now_ms and not any(map(path.is_relative_to, short_of_space)):
                self._paths.append((due_ms, path))
            else:
                yield path

    def remove(self, path: Path, progress: Callable[[], None]) -> None:
        """Delete it, and call ``progress`` after each file of a directory. It runs in a thread."""
        if path.is_dir():
            # A link's target is not the broker's to empty.
            with suppress(OSError):
                for file in () if path.is_symlink() else path.iterdir():
                    with suppress(OSError):
                        file.unlink()
                    progress()
            shutil.rmtree(path, ignore_errors=True)
        else:
            remove_if_present(path, self._filesystem)
