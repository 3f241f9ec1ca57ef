"""Tells a store that has no segments from one that is not there, such as the mount point of a missing disk.

The store has a marker object, and the cluster notes in a znode that it has seen the marker. From then on, a store
without the marker is neither listed nor changed, unless it has the cluster's heartbeat.
"""

from __future__ import annotations

import io
import json
import os
import shlex
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, BinaryIO, Final

from corral.kafka.tiers.stores import MissingObjectError, StoreError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.kafka.tiers.stores import Store, StoredObject

MARKER: Final = "corral+store"
"""No topic can have this name, so it is not the name of a topic's folder."""
MARKER_SEEN: Final = "/corral_tier_store"
"""The znode."""


def write_marker(store: Store, *, accepts_losses: bool = True) -> None:
    """Declare a store complete as it is. Raises StoreError."""
    content = {"version": 1, "init_id" if accepts_losses else "id": os.urandom(8).hex()}
    store.put(MARKER, io.BytesIO(json.dumps(content).encode()))


class MarkedStore:
    """A :class:`~corral.kafka.tiers.stores.Store` that raises StoreError while its marker is missing."""

    def __init__(self, store: Store, location: str) -> None:
        self.is_marked = False
        """Whether the cluster has seen the marker. If not, the store gets one: it is new, or from an older Corral."""
        self.expects_segments = False
        """Whether the log of a tiered topic begins after offset 0, so that an empty store cannot be a new one."""
        self.witness: str | None = None
        """Another object that only this cluster's store has. A lifecycle rule may have deleted the marker."""
        self.marker = b""
        """The content at the last check. It changes when the marker is written after a loss."""
        self._store = store
        self._location = location
        self._lock = threading.Lock()

    @property
    def unchecked(self) -> Store:
        """The store itself, for reads that a checked call follows."""
        return self._store

    @property
    def init_id(self) -> str:
        """Identifies the ``corral tiers init`` that has written the marker; empty if a broker has."""
        with suppress(ValueError, KeyError, TypeError):
            return str(json.loads(self.marker)["init_id"])
        return ""

    def renew(self) -> None:
        """Write the marker again, so that it is too young for lifecycle rules. Raises StoreError."""
        self.check()
        self._store.put(MARKER, io.BytesIO(self._store.get(MARKER)))

    def check(self) -> None:
        """Raise StoreError unless this is the store that the cluster has used."""
        try:
            self.marker = self._store.get(MARKER)
        except MissingObjectError:
            with self._lock:
                self._mark()
        else:
            self.is_marked = True

    def _mark(self) -> None:
        with suppress(MissingObjectError):
            # Another thread or broker may have written it meanwhile.
            self._store.size(MARKER)
            return
        is_empty = self._store.is_empty()
        if (self.is_marked and not self._has_witness()) or (is_empty and self.expects_segments):
            raise StoreError(
                f"{self._location} lacks the object {MARKER}, so it is not the store that this cluster has used. Is "
                "its disk mounted, and remote.log.storage.location right? If the segments are lost for good, run "
                f"`corral tiers init {shlex.quote(self._location)}`"
            )
        try:
            write_marker(self._store, accepts_losses=False)
        except StoreError:
            # A store with segments can be read without the marker, for example if it is read-only.
            if is_empty:
                raise
        else:
            self.is_marked = True

    def _has_witness(self) -> bool:
        with suppress(MissingObjectError):
            return self.witness is not None and self._store.size(self.witness) > 0
        return False

    def put(self, name: str, file: BinaryIO) -> None:
        """See :class:`~corral.kafka.tiers.stores.Store`, also for the other methods."""
        self.check()
        self._store.put(name, file)

    def create(self, name: str, data: bytes) -> bool:
        self.check()
        return self._store.create(name, data)

    def get(self, name: str, position: int = 0, size: int | None = None) -> bytes:
        return self._store.get(name, position, size)

    def size(self, name: str) -> int:
        return self._store.size(name)

    def objects(self, prefix: str) -> list[StoredObject]:
        # Before and after: a disk can be mounted or unmounted in between.
        self.check()
        objects = self._store.objects(prefix)
        self.check()
        return objects

    def is_empty(self) -> bool:
        return self._store.is_empty()

    def delete(self, names: Sequence[str]) -> None:
        self.check()
        self._store.delete(names)

    def abandon_uploads(self, prefix: str, before_ms: int, is_own: Callable[[str], bool] = bool) -> None:
        self.check()
        self._store.abandon_uploads(prefix, before_ms, is_own)
