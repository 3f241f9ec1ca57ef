"""Tunes Python's collector of reference cycles for a server, whose clients all wait while it runs.

A collection takes time for each object that it examines. The oldest generation holds the server's state, so it is never
collected. The middle one is collected before it has grown large.
"""

from __future__ import annotations

import gc
from typing import Final

YOUNG_OBJECTS: Final = 20_000
"""Allocations between two collections of young objects."""
_MIDDLE_OBJECTS: Final = 20_000
"""Survivors of young collections after which the middle generation is collected."""
_YOUNG_COLLECTIONS: Final = 100
"""Young collections after which the middle generation is collected even if it is small."""
_NEVER: Final = 1_000_000


def shorten_pauses() -> None:
    """Exempt all existing objects from collection, and keep later collections short."""
    survivors = 0

    def collected(phase: str, info: dict[str, int]) -> None:
        nonlocal survivors
        if phase == "stop":
            survivors = 0 if info["generation"] else survivors + max(YOUNG_OBJECTS - info["collected"], 0)
            gc.set_threshold(YOUNG_OBJECTS, 0 if survivors >= _MIDDLE_OBJECTS else _YOUNG_COLLECTIONS, _NEVER)

    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS, _YOUNG_COLLECTIONS, _NEVER)
    gc.callbacks.append(collected)
    gc.enable()
