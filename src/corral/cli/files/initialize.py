"""``corral initialize``: create the data directories of a new server, as zkServer-initialize.sh does."""

import os
from pathlib import Path

import click

from corral.cli.confirmation import confirm, yes_option
from corral.cli.options import existing_file
from corral.cli.output import TERMINAL
from corral.ops.datadir.initialize import initialize_directories
from corral.ops.processes.server_arguments import ServerArguments, data_directories
from corral.zookeeper.storage.epochs import EPOCH_MAX


@click.command()
@click.argument("configuration", required=False, metavar="[ZOO_CFG]")
@click.option("--myid", type=click.IntRange(0), help="The number of the server in its ensemble.")
@click.option(
    "--snapshot",
    type=existing_file,
    help="Begin with the data of this snapshot. All servers of an ensemble need the same file.",
)
@click.option(
    "--accept-fuzzy",
    "accepts_fuzzy",
    is_flag=True,
    help="Take a snapshot that was written while the tree changed, without its logs. Znodes may be missing.",
)
@click.option(
    "--after-epoch",
    type=click.IntRange(0, EPOCH_MAX // 2),
    help="With --snapshot: continue far ahead of this epoch, which the old ensemble has reached since the snapshot.",
)
@click.option("--force", is_flag=True, help="Delete existing data. It is lost for good.")
@yes_option
def initialize(
    configuration: str | None,
    myid: int | None,
    snapshot: Path | None,
    accepts_fuzzy: bool,
    after_epoch: int | None,
    force: bool,
    yes: bool,
) -> None:
    """Create the data directories that ZOO_CFG names, and write the number of the server to `myid`.

    The server then creates its database, even with db.autocreate=false.
    """
    arguments = (configuration,) if configuration is not None else ()
    path = ServerArguments(arguments, None, None, None).file(os.environ)
    if path is None:
        raise click.UsageError("the name of a configuration file is missing")
    if after_epoch is not None and snapshot is None:
        raise click.UsageError("--after-epoch needs --snapshot")
    if force:
        confirm("Delete the data in these directories?", lambda: sorted(set(map(str, data_directories(path)))), yes=yes)
    initialize_directories(
        TERMINAL, path, myid, snapshot, force=force, accepts_fuzzy=accepts_fuzzy, after_epoch=after_epoch or 0
    )
