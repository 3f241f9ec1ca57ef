"""The arguments of all commands for a server: a configuration file, options, or both.

The commands find a file as zkServer.sh does: a name without a directory is in the working directory or in
``$ZOOCFGDIR``. Without a name they read ``$ZOOCFGDIR/zoo.cfg`` if there is one.
"""

import functools
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import click

from corral.ops.processes.file_kinds import is_broker_file
from corral.zookeeper.server.config import ConfigError, Entry, Layer, Reading, ServerConfig, read

__all__ = ["Request", "configuration_options", "listening_place", "reachable", "read_configuration"]

POSITIONS: Final = ("clientPort", "dataDir", "tickTime", "maxClientCnxns")
"""The keys of arguments without a file, in the order of Apache's server."""

NO_AUTOCREATE: Final = "ZOO_DATADIR_AUTOCREATE_DISABLE"
"""If this variable is set, a missing data directory is not created, as with zkServer.sh."""

LOOPBACKS: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}
"""Addresses that mean "all addresses", and the one at which a client on this machine connects."""


class Request(NamedTuple):
    """The arguments and options of a command."""

    arguments: tuple[str, ...]
    port: int | None = None
    data_dir: str | None = None
    host: str | None = None
    zookeeper_port: int | None = None
    """Only for a broker: the port of the coordination service that runs beside it."""

    def as_arguments(self) -> list[str]:
        """The same request as arguments of ``corral server``."""
        options = (("--port", self.port), ("--data-dir", self.data_dir), ("--host", self.host))
        given = [word for name, value in options if value is not None for word in (name, str(value))]
        return [*given, "--", *self.arguments]

    @property
    def is_positional(self) -> bool:
        """Whether the arguments are ``PORT DATADIR [TICKTIME] [MAXCNXNS]``, not the name of a file."""
        return len(self.arguments) > 1

    def entries(self) -> list[Entry]:
        """The settings in the options and arguments."""
        options = (
            ("clientPort", "--port", self.port),
            ("dataDir", "--data-dir", self.data_dir),
            ("clientPortAddress", "--host", self.host),
        )
        found = [Entry(key, str(value), place, Layer.ARGUMENT) for key, place, value in options if value is not None]
        if self.is_positional:
            positions = zip(POSITIONS, self.arguments, strict=False)
            found += [Entry(key, text, f"argument {text}", Layer.ARGUMENT) for key, text in positions]
        return found

    def file(self, environment: Mapping[str, str]) -> Path | None:
        """The configuration file; None if there is none."""
        directory = environment.get("ZOOCFGDIR")
        if self.is_positional:
            return None
        if not self.arguments:
            usual = Path(directory, "zoo.cfg") if directory else None
            return usual if usual is not None and usual.is_file() else None
        named = Path(self.arguments[0])
        if directory and named.name == str(named) and not named.exists():
            return Path(directory, named)
        return named


def configuration_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the arguments and options of a :class:`Request` to a command, which gets the request."""

    @click.argument("arguments", nargs=-1, metavar="[ZOO_CFG | PORT DATADIR [TICKTIME] [MAXCNXNS]]")
    @click.option("--port", type=click.IntRange(0, 65535), help="Listen on this port (clientPort).")
    @click.option("--data-dir", metavar="DIR", help="Keep the data in this directory (dataDir).")
    @click.option("--host", metavar="ADDRESS", help="Listen on this address (clientPortAddress).")
    @functools.wraps(command)
    def with_request(
        arguments: tuple[str, ...], port: int | None, data_dir: str | None, host: str | None, **others: object
    ) -> None:
        command(Request(arguments, port, data_dir, host), **others)

    return with_request


def read_configuration(
    request: Request, environment: Mapping[str, str] = os.environ, *, is_to_run: bool = True
) -> Reading:
    """Read the configuration that a request names. ``is_to_run`` is false if the server is only asked or stopped.

    Raises:
        click.ClickException: the configuration is wrong, or there are too many arguments.
    """
    if len(request.arguments) > len(POSITIONS):
        raise click.UsageError(f"too many arguments: {' '.join(request.arguments)}")
    entries: Sequence[Entry] = request.entries()
    if NO_AUTOCREATE in environment:
        entries = [*entries, Entry("datadir.autocreate", "false", NO_AUTOCREATE, Layer.ARGUMENT)]
    path = request.file(environment)
    try:
        return read(path, arguments=entries, environment=environment, is_to_run=is_to_run)
    except ConfigError as error:
        if path is not None and is_broker_file(path):
            raise click.ClickException(f"{path} is the configuration of a broker: corral broker {path}") from error
        raise click.ClickException(str(error)) from error


def reachable(host: str | None) -> str:
    """The address at which a client on this machine reaches a server that listens on ``host``."""
    return LOOPBACKS.get(host or "0.0.0.0", host or "")


def listening_place(config: ServerConfig) -> tuple[str, int]:
    """Host and port at which a client on this machine reaches a server."""
    return reachable(config.client_port_address), config.client_port
