"""Opens, creates and deletes a datasource, whether it is a folder or an Iceberg table.

pyiceberg is imported only for a table: it is an extra, and takes more than a second.
"""

from __future__ import annotations

import shlex
import shutil
from typing import TYPE_CHECKING, Any

from corral.system.disk.lock import DirectoryLock
from corral.timeline import manifest as manifests
from corral.timeline import storage
from corral.timeline.errors import TimelineError
from corral.timeline.iceberg.link import read_link, require_pyiceberg
from corral.timeline.storage import DataSet, checked_name

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from corral.system.clock import Clock
    from corral.timeline.columns import Column
    from corral.timeline.iceberg.link import Link
    from corral.timeline.writer import Writer


def exists(home: Path, name: str) -> bool:
    """Whether ``home`` has a datasource of this name."""
    return (home / name / manifests.FILE).exists()


def open_writer(home: Path, name: str, *, is_shared: bool = False, clock: Clock | None = None) -> Writer:
    """Open a datasource. ``is_shared`` lets other processes write it, too, which only a table allows."""
    directory = home / name
    link = read_link(directory)
    if link is None:
        if is_shared:
            raise TimelineError(
                f"processes can share only an Iceberg table: run `corral timeline convert {shlex.quote(name)}`"
            )
        return DataSet(directory, clock=clock)
    require_pyiceberg()
    from corral.timeline.iceberg.table import IcebergTable
    from corral.timeline.iceberg.writer import IcebergWriter

    return IcebergWriter(IcebergTable(directory, link), is_shared=is_shared, clock=clock)


def create_if_missing(
    home: Path, name: str, columns: Sequence[Column], specification: Mapping[str, Any], link: Link | None = None
) -> None:
    """Create a folder, or the table that ``link`` describes. Raises TimelineError if it is stored elsewhere."""
    directory = home / checked_name(name)
    if exists(home, name):
        check_link(directory, link)
    elif link is None:
        DataSet.create(home, name, columns, specification).close()
    else:
        require_pyiceberg()
        from corral.timeline.iceberg.table import IcebergTable

        table = IcebergTable(directory, link)
        table.create_if_missing(columns, specification)
        table.attach()


def check_link(directory: Path, wanted: Link | None) -> None:
    """Raise TimelineError if an existing datasource is not where the options say."""
    stored = read_link(directory)
    if wanted is None or stored == wanted:
        return
    name = directory.name
    if stored is None:
        raise TimelineError(
            f"{name} is a folder, not an Iceberg table: run"
            f" `corral timeline convert {shlex.quote(name)} {wanted.options()}`"
        )
    raise TimelineError(f"{name} is stored with {stored.options()}: use these options, or none")


def delete(home: Path, name: str) -> None:
    """Delete a datasource with all its rows. Raises FileNotFoundError, or DirectoryInUseError while it is written."""
    directory = home / checked_name(name)
    link = read_link(directory)
    if link is None:
        storage.delete(home, name)
        return
    require_pyiceberg()
    from corral.timeline.iceberg.cleanup import drop_table
    from corral.timeline.iceberg.table import IcebergTable

    with DirectoryLock(directory):
        drop_table(IcebergTable(directory, link))
        (directory / manifests.FILE).unlink()
        shutil.rmtree(directory)
