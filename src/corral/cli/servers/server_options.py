"""The arguments and options of the commands for a coordination server."""

import functools
from collections.abc import Callable

import click

from corral.ops.processes.server_arguments import ServerArguments


def configuration_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the arguments and options of :class:`ServerArguments` to a command, which gets them as one value."""

    @click.argument("arguments", nargs=-1, metavar="[ZOO_CFG | PORT DATADIR [TICKTIME] [MAXCNXNS]]")
    @click.option("--port", type=click.IntRange(0, 65535), help="Listen on this port (clientPort).")
    @click.option("--data-dir", metavar="DIR", help="Keep the data in this directory (dataDir).")
    @click.option("--host", metavar="ADDRESS", help="Listen on this address (clientPortAddress).")
    @functools.wraps(command)
    def with_args(
        arguments: tuple[str, ...], port: int | None, data_dir: str | None, host: str | None, **others: object
    ) -> None:
        command(ServerArguments(arguments, port, data_dir, host), **others)

    return with_args
