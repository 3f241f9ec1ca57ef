"""Where a member keeps data that it gives up: ``set-aside/<number>-<kind>``, beside ``version-2``."""

from __future__ import annotations

import logging
import re
import shutil
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from corral.system.errors import DiskError
from corral.zookeeper.storage.files import SET_ASIDE, list_entries

if TYPE_CHECKING:
    from pathlib import Path

    from corral.system.disk.filesystem import FileSystem

log = logging.getLogger(__name__)


class Kind(StrEnum):
    """What is set aside."""

    HISTORY = "history"
    """A snapshot of a history that has lost against another one."""
    TAIL = "tail"
    """A log of the last transactions, which the leader lacks."""
    DAMAGED = "damaged"
    """The files of a damaged database."""
    DIVERGED = "diverged"
    """A snapshot of a tree that differed from a quorum's, although it had the same history."""


KEPT: Final = {Kind.HISTORY: 3, Kind.TAIL: 20, Kind.DAMAGED: 2, Kind.DIVERGED: 3}
"""Each kind has its own limit, so that the tails of ordinary elections do not push a history out."""


def list_set_aside(database: Path, kind: Kind) -> list[Path]:
    """The directories with data of one kind, oldest first. ``database`` is a ``version-2`` directory."""
    found = [path for path in list_entries(database.parent / SET_ASIDE) if re.fullmatch(rf"\d+-{kind}", path.name)]
    return sorted((path for path in found if any(each.suffix != ".tmp" for each in list_entries(path))), key=_number)


def make_room(database: Path, kind: Kind, filesystem: FileSystem) -> Path:
    """Create the next directory, and delete the oldest beyond the limit. Raises StorageError.

    The directory of an attempt that has failed is used again, so that a restart loop deletes nothing more.
    """
    earlier = list_set_aside(database, kind)
    path = database.parent / SET_ASIDE / f"{_number(earlier[-1]) + 1 if earlier else 1}-{kind}"
    try:
        for old in earlier[: 1 - KEPT[kind]]:
            log.warning("deleting %s: only the last %d of its kind are kept", old, KEPT[kind])
            shutil.rmtree(old)
        filesystem.make_directory(path)
        filesystem.sync_directory(path.parent)
        filesystem.sync_directory(database.parent)
    except OSError as error:
        raise DiskError("make the directory", error, path) from error
    return path


def _number(path: Path) -> int:
    return int(path.name.partition("-")[0])
