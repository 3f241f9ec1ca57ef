"""A file system whose syncs hang."""

from __future__ import annotations

import threading
from pathlib import Path

from corral.system.disk.filesystem import FileSystem


class HangingFileSystem(FileSystem):
    """A disk that does not answer while ``answers`` is not set.

    ``only`` are the files concerned, by the beginning of their names; ``call`` what does not return for them.
    """

    def __init__(self, only: str = "", call: str = "sync_data") -> None:
        self.answers = threading.Event()
        self.answers.set()
        self.hangs = threading.Event()
        self._only = only
        self._call = call
        self._names: dict[int, str] = {}

    def create(self, path: Path) -> int:
        descriptor = super().create(path)
        self._names[descriptor] = path.name
        return descriptor

    def sync_data(self, descriptor: int) -> None:
        self._hang("sync_data", descriptor)
        super().sync_data(descriptor)

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        self._hang("pwrite", descriptor)
        return super().pwrite(descriptor, data, offset)

    def _hang(self, call: str, descriptor: int) -> None:
        if call == self._call and not self.answers.is_set() and self._names[descriptor].startswith(self._only):
            self.hangs.set()
            self.answers.wait(60)
            self.hangs.clear()
