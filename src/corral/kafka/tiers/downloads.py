"""What was read from the store and is kept on this broker: descriptions of segments, and pieces of records."""

from __future__ import annotations

import os
import tempfile
from collections import OrderedDict
from typing import TYPE_CHECKING, Final, TypeAlias

import google_crc32c

from corral.kafka.log.files import OpenFile
from corral.kafka.tiers.contents import DESCRIPTION, RECORDS, Description
from corral.kafka.tiers.stores import StoreError
from corral.system.disk.open_files import descriptor_limit
from corral.system.metrics.rates import Rate

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable
    from pathlib import Path

    from corral.kafka.tiers.settings import TierSettings
    from corral.kafka.tiers.stores import Store
    from corral.kafka.tiers.threads import Threads
    from corral.system.clock import Clock

_ERROR_MS: Final = 500
"""How long an error is the answer before the store is asked again. Clients try again at once."""
_ENTRY_BYTES: Final = 300
"""Memory of one piece in a description."""


class PieceFile(OpenFile):
    """Records from the store, in a file without a name: it is gone when nobody reads it any more."""

    __slots__ = ("size",)

    def __init__(self, directory: Path, data: bytes) -> None:
        self.descriptor = -1
        with tempfile.TemporaryFile(dir=directory) as file:
            file.write(data)
            file.flush()
            self.descriptor = os.dup(file.fileno())
        self.path = directory
        self.size = len(data)

    def __del__(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)


Item: TypeAlias = Description | PieceFile
Key: TypeAlias = tuple[str, int]
"""The name of a segment, and the number of a piece; -1 for the description."""


class Downloads:
    """Each thing is read once, however many clients ask for it, and kept while there is room."""

    def __init__(self, store: Store, threads: Threads, directory: Path, settings: TierSettings, clock: Clock) -> None:
        self._store = store
        self._threads = threads
        self._directory = directory
        self._settings = settings
        self._clock = clock
        self._rate = Rate(
            settings.remote_log_manager_fetch_quota_window_num,
            settings.remote_log_manager_fetch_quota_window_size_seconds * 1000,
        )
        self._items: OrderedDict[Key, Item] = OrderedDict()
        self._size = 0
        self._files = 0
        """The number of items that hold a file descriptor."""
        self._running: dict[Key, asyncio.Future[Item]] = {}
        self._errors: dict[Key, tuple[StoreError, int]] = {}
        """The last error of what could not be read, and until when it counts."""
        self.read_bytes = 0
        self.requests = 0
        self.failures = 0

    def configure(self, settings: TierSettings) -> None:
        """Use other limits from now on."""
        self._settings = settings

    def description(self, name: str, changed: Callable[[], None]) -> Description | None:
        """The description of a segment; see :meth:`piece`."""
        item = self._find((name, -1), lambda: self._read_description(name), changed)
        assert item is None or isinstance(item, Description)
        return item

    def piece(self, name: str, description: Description, number: int, changed: Callable[[], None]) -> PieceFile | None:
        """A piece of a segment. None: it is being read, and ``changed`` is called when it is there, or cannot be read.

        Raises StoreError if it could not be read just now.
        """
        item = self._find((name, number), lambda: self._read_piece(name, description, number), changed)
        assert item is None or isinstance(item, PieceFile)
        return item

    def _find(self, key: Key, read: Callable[[], Item], changed: Callable[[], None]) -> Item | None:
        item = self._items.get(key)
        if item is not None:
            self._items.move_to_end(key)
            return item
        running = self._running.get(key)
        if running is None:
            running = self._begin(key, read)
        if running is not None:
            running.add_done_callback(lambda _: changed())
        return None

    def _begin(self, key: Key, read: Callable[[], Item]) -> asyncio.Future[Item] | None:
        """Read something. None: too much is being read now, and the client has to ask again."""
        now_ms = self._clock.monotonic_ms()
        error, until_ms = self._errors.get(key, (None, 0))
        if error is not None:
            if now_ms < until_ms:
                raise error
            del self._errors[key]
        settings = self._settings
        if (
            self._threads.pending >= settings.remote_log_reader_max_pending_tasks
            or self._rate.wait_ms(settings.remote_log_manager_fetch_max_bytes_per_second, now_ms) > 0
        ):
            return None
        self.requests += 1
        running = self._running[key] = self._threads.run(read)
        running.add_done_callback(lambda _: self._ended(key))
        return running

    def _ended(self, key: Key) -> None:
        running = self._running.pop(key)
        if running.cancelled():
            return
        error = running.exception()
        now_ms = self._clock.monotonic_ms()
        if error is not None:
            if not isinstance(error, StoreError):
                error = StoreError(f"cannot keep records of the store on this broker: {error}")
            self.failures += 1
            self._errors[key] = error, now_ms + _ERROR_MS
            return
        item = running.result()
        self._items[key] = item
        size = _size_of(item)
        self._size += size
        self.read_bytes += size
        self._rate.add(size, self._settings.remote_log_manager_fetch_max_bytes_per_second, now_ms)
        self._files += isinstance(item, PieceFile)
        size_max, files_max = self._settings.remote_log_index_file_cache_total_size_bytes, descriptor_limit() // 32
        while (self._size > size_max or self._files > files_max) and len(self._items) > 1:
            oldest = self._items.popitem(last=False)[1]
            self._size -= _size_of(oldest)
            self._files -= isinstance(oldest, PieceFile)

    # In threads

    def _read_description(self, name: str) -> Description:
        return Description.decode(name + DESCRIPTION, self._store.get(name + DESCRIPTION))

    def _read_piece(self, name: str, description: Description, number: int) -> PieceFile:
        position, size = description.extent(number)
        data = self._store.get(name + RECORDS, position, size)
        if len(data) != size or google_crc32c.value(data) != description.pieces[number].crc:
            raise StoreError(f"{name}{RECORDS} is damaged: its bytes from {position} on have another checksum")
        return PieceFile(self._directory, data)

    def clear(self) -> None:
        """Keep nothing any more."""
        self._items.clear()
        self._size = self._files = 0


def _size_of(item: Item) -> int:
    return item.size if isinstance(item, PieceFile) else _ENTRY_BYTES * len(item.pieces)
