"""``corral initialize``: create the data directories of a new server, as zkServer-initialize.sh does."""

import os
import shutil
from pathlib import Path

import click

from corral.ops.datadir.initialize import read_tree, write_tree
from corral.ops.processes.server_arguments import Request
from corral.system.disk.lock import DirectoryLock
from corral.system.errors import StorageError
from corral.system.settings.sources import entries_of_file
from corral.zookeeper.server.config import ConfigError
from corral.zookeeper.storage.files import INITIALIZE, VERSION_DIRECTORY
from corral.zookeeper.tree.datatree import DataTree

__all__ = ["initialize"]


def data_directories(configuration: Path) -> tuple[Path, Path]:
    """The directories for snapshots and logs in a configuration file, whose other settings may be wrong.

    Raises:
        click.ClickException: the file cannot be read, or does not name them.
    """
    try:
        entries = list(entries_of_file(configuration))
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    settings = {entry.key: entry.text for entry in entries}
    if "dataDir" not in settings:
        hints = [f"; {entry.place} has {entry.name}" for entry in entries if entry.key.lower() == "datadir"]
        raise click.ClickException(f"{configuration}: dataDir is missing{''.join(hints)}")
    return Path(settings["dataDir"]), Path(settings.get("dataLogDir", settings["dataDir"]))


def _read(snapshot: Path, configuration: Path) -> DataTree:
    settings = {entry.key: entry.text.lower() for entry in entries_of_file(configuration)}
    try:
        return read_tree(snapshot, extended_types=settings.get("extendedTypesEnabled") == "true")
    except StorageError as error:
        raise click.ClickException(str(error)) from error


@click.command()
@click.argument("configuration", required=False, metavar="[ZOO_CFG]")
@click.option("--myid", type=click.IntRange(0), help="The number of the server in its ensemble.")
@click.option(
    "--snapshot",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Begin with the data of this snapshot. All servers of an ensemble need the same file.",
)
@click.option("--force", is_flag=True, help="Delete existing data. It is lost for good.")
def initialize(configuration: str | None, myid: int | None, snapshot: Path | None, force: bool) -> None:
    """Create the data directories that ZOO_CFG names, and write the number of the server to `myid`.

    The server then creates its database, even with db.autocreate=false.
    """
    arguments = (configuration,) if configuration is not None else ()
    path = Request(arguments, None, None, None).file(os.environ)
    if path is None:
        raise click.UsageError("the name of a configuration file is missing")
    data_directory, log_directory = data_directories(path)
    # The file may be in a directory that is deleted below.
    tree = None if snapshot is None else _read(snapshot, path)
    databases = {data_directory / VERSION_DIRECTORY, log_directory / VERSION_DIRECTORY}
    for database in sorted(databases):
        if database.exists() and not force:
            keeping = "" if myid is None else f"; to keep it, write {myid} to {data_directory / 'myid'}"
            raise click.ClickException(f"{database} exists already; --force deletes it{keeping}")
    existing = [database for database in databases if database.exists()]
    try:
        for database in existing:
            # A server that runs would go on, and lose everything that it has acknowledged.
            DirectoryLock(database).close()
        for database in existing:
            click.echo(f"Deleting {database}, because of --force.", err=True)
            shutil.rmtree(database)
        for database in databases:
            database.mkdir(parents=True)
        if myid is not None:
            (data_directory / "myid").write_text(f"{myid}\n", "ascii")
        if tree is None:
            (log_directory / INITIALIZE).touch()
        else:
            write_tree(tree, data_directory / VERSION_DIRECTORY)
            click.echo(f"The data are those of zxid {tree.last_zxid:#x}: {len(tree.nodes)} znodes.")
    except (OSError, StorageError) as error:
        raise click.ClickException(str(error)) from error
    if myid is None:
        click.echo(f"A member of an ensemble also needs its number in {data_directory / 'myid'}.")
    else:
        click.echo(f"This is server {myid}.")
