"""Lets a voter that has lost data vote without waiting for all voters."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.ops.errors import OpsError
from corral.zookeeper.storage.files import ACCEPT_LOSS, INCOMPLETE, VERSION_DIRECTORY

if TYPE_CHECKING:
    from pathlib import Path


def accept_voter_loss(data_directory: Path) -> None:
    """Leave a marker that the voter removes when it has a leader. Raises OpsError."""
    database = data_directory / VERSION_DIRECTORY
    try:
        if not (database / INCOMPLETE).exists():
            raise OpsError(
                f"{data_directory} is not the directory of a voter that has lost data; the log of such a voter has"
                " the whole command"
            )
        (database / ACCEPT_LOSS).touch()
    except OSError as error:
        raise OpsError(str(error)) from error
