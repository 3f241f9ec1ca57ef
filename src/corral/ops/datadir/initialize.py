"""Creates the data directories of a new server: empty, or seeded with a snapshot of another server."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Final

from corral.jute.ops import OpCode
from corral.jute.owner import OwnerRules
from corral.jute.paths import CONFIG
from corral.jute.records import SetDataTxn
from corral.ops.errors import OpsError
from corral.ops.processes.server_arguments import data_directories
from corral.system.disk.lock import DirectoryLock
from corral.system.errors import StorageError
from corral.system.settings.sources import entries_of_file
from corral.zookeeper.storage.files import INITIALIZE, VERSION_DIRECTORY, SnapshotFile, parse_snapshot
from corral.zookeeper.storage.snapshot import SnapshotEncoder, SnapshotReader, load_tree
from corral.zookeeper.storage.snapshot_file import read_snapshot_bytes, write_snapshot

if TYPE_CHECKING:
    from pathlib import Path

    from corral.ops.reporter import Reporter
    from corral.zookeeper.tree.datatree import DataTree

_COMPRESSIONS: Final = {b"\x1f\x8b": "gz", b"\x82S": "snappy"}
"""By the first bytes, because a snapshot that came over HTTP can have any name."""


def initialize_directories(
    reporter: Reporter, configuration: Path, myid: int | None, snapshot: Path | None, *, force: bool
) -> None:
    """Create the directories that a zoo.cfg names. ``force`` deletes existing data. Raises OpsError."""
    data_directory, log_directory = data_directories(configuration)
    # The file may be in a directory that is deleted below.
    tree = None if snapshot is None else _read_seed(snapshot, configuration)
    databases = {data_directory / VERSION_DIRECTORY, log_directory / VERSION_DIRECTORY}
    for database in sorted(databases):
        if database.exists() and not force:
            keeping = "" if myid is None else f"; to keep it, write {myid} to {data_directory / 'myid'}"
            raise OpsError(f"{database} exists already; --force deletes it{keeping}")
    existing = [database for database in databases if database.exists()]
    try:
        for database in existing:
            # A server that runs would go on, and lose everything that it has acknowledged.
            DirectoryLock(database).close()
        for database in existing:
            reporter.error(f"Deleting {database}, because of --force.")
            shutil.rmtree(database)
        for database in databases:
            database.mkdir(parents=True)
        if myid is not None:
            (data_directory / "myid").write_text(f"{myid}\n", "ascii")
        if tree is None:
            (log_directory / INITIALIZE).touch()
        else:
            encoder = SnapshotEncoder(tree, digests=True, last_zxid_section=False)
            write_snapshot(data_directory / VERSION_DIRECTORY, encoder)
            reporter.info(f"The data are those of zxid {tree.last_zxid:#x}: {len(tree.nodes)} znodes.")
    except (OSError, StorageError) as error:
        raise OpsError(str(error)) from error
    if myid is None:
        reporter.info(f"A member of an ensemble also needs its number in {data_directory / 'myid'}.")
    else:
        reporter.info(f"This is server {myid}.")


def _read_seed(snapshot: Path, configuration: Path) -> DataTree:
    settings = {entry.key: entry.text.lower() for entry in entries_of_file(configuration)}
    try:
        return _read_tree(snapshot, extended_types=settings.get("extendedTypesEnabled") == "true")
    except StorageError as error:
        raise OpsError(str(error)) from error


def _read_tree(path: Path, *, extended_types: bool) -> DataTree:
    """The tree in a snapshot, without the members of its ensemble. Raises StorageError."""
    named = parse_snapshot(path)
    try:
        with path.open("rb") as file:
            compression = _COMPRESSIONS.get(file.read(2), "")
    except OSError as error:
        raise StorageError(error.strerror or str(error), path) from None
    reader = SnapshotReader(read_snapshot_bytes(SnapshotFile(0, path, compression)), path)
    tree = load_tree(reader, named.zxid if named is not None else 0, OwnerRules(extended_types), digests=True)
    reached = max(tree.last_zxid, reader.trailer.last_zxid or 0, reader.trailer.digest_zxid or 0)
    if CONFIG in tree.nodes:
        # The new ensemble has other members, or other addresses.
        tree.apply(OpCode.SET_DATA, 0, 0, 0, SetDataTxn(CONFIG, b"", -1).to_bytes())
    tree.last_zxid = reached
    return tree
