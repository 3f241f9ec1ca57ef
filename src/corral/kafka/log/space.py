"""Keeps work that can wait from using up a disk. A failed append would take the whole directory offline."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

    from corral.system.disk.filesystem import FileSystem

_SPARE_BYTES: Final = 32 << 20
_SPARE_SHARE: Final = 64
"""A small disk spares only this part of its size."""


def check_room(directory: Path, size: int, filesystem: FileSystem) -> None:
    """Raise OSError unless ``size`` more bytes leave some space for appends and checkpoints."""
    free, total = filesystem.space(directory)
    if total and free - size < min(_SPARE_BYTES, total // _SPARE_SHARE):
        raise OSError(errno.ENOSPC, f"only {free} bytes are free")
