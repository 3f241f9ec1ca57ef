"""Errors of files and directories that any server can meet."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

_SHORTAGES: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM})


class StorageError(Exception):
    """A file, a directory or the disk cannot be used.

    ``path`` names the file, and ``offset`` the place in it (bytes) if it is known.
    """

    def __init__(self, message: str, path: Path, offset: int | None = None) -> None:
        place = str(path) if offset is None else f"{path} at offset {offset}"
        super().__init__(f"{place}: {message}")
        self.path = path
        self.offset = offset


class DiskError(StorageError):
    """A system call failed: disk full, input/output error, read-only file system, no permission."""

    def __init__(self, action: str, error: OSError, path: Path, offset: int | None = None) -> None:
        super().__init__(f"cannot {action}: {error.strerror or error}", path, offset)
        self.errno = error.errno


class DirectoryInUseError(StorageError):
    """Another server works on this directory."""


def is_shortage(error: BaseException) -> bool:
    """Whether a call failed for lack of file descriptors or memory. The disk is intact, so a retry can succeed."""
    return isinstance(error, (OSError, DiskError)) and error.errno in _SHORTAGES


def is_disk_full(error: BaseException) -> bool:
    """Whether a call failed for lack of space, on the disk or in a quota."""
    return isinstance(error, (OSError, DiskError)) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def as_storage_error(error: StorageError | OSError, path: Path) -> StorageError:
    """The error of a directory's disk, whichever way it was reported."""
    return error if isinstance(error, StorageError) else DiskError("use the disk", error, path)
