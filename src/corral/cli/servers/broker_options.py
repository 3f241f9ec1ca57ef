"""The arguments and options of the commands for a broker."""

import functools
from collections.abc import Callable
from pathlib import Path

import click

from corral.ops.processes.broker_arguments import DATA_DIR, PORT, ZOOKEEPER_PORT, BrokerArguments


def override_options(command: Callable[..., None]) -> Callable[..., None]:
    """The options that replace settings of a file. The command gets ``overrides`` and ``override_env``."""
    plain = click.option(
        "--override", "overrides", metavar="KEY=VALUE", multiple=True, help="A setting of server.properties."
    )
    secret = "A setting whose value is in an environment variable. Use it for secrets."
    return plain(click.option("--override-env", metavar="KEY=VARIABLE", multiple=True, help=secret)(command))


def broker_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the arguments and options of :class:`BrokerArguments` to a command, which gets them as one value."""

    @click.argument("properties", required=False, type=click.Path(dir_okay=False, path_type=Path))
    @click.option("--port", type=click.IntRange(0, 65535), help=f"Listen on this port.  [default: {PORT}]")
    @click.option("--host", metavar="ADDRESS", help="Listen on this address.  [default: 127.0.0.1]")
    @click.option("--data-dir", metavar="DIR", help=f"Keep the data in this directory.  [default: ./{DATA_DIR}]")
    @click.option("--zookeeper", metavar="HOST:PORT,…", help="Use this coordination service (zookeeper.connect).")
    @click.option(
        "--zookeeper-port",
        type=click.IntRange(0, 65535),
        help=f"Port of the coordination service that runs beside the broker.  [default: {ZOOKEEPER_PORT}]",
    )
    @click.option("--console-port", type=click.IntRange(0, 65535), help="Serve the console, a web page, on this port.")
    @override_options
    @functools.wraps(command)
    def with_args(
        properties: Path | None,
        port: int | None,
        host: str | None,
        data_dir: str | None,
        zookeeper: str | None,
        zookeeper_port: int | None,
        overrides: tuple[str, ...],
        console_port: int | None,
        override_env: tuple[str, ...],
        **others: object,
    ) -> None:
        args = BrokerArguments(
            properties, port, host, data_dir, zookeeper, zookeeper_port, overrides, console_port, override_env
        )
        command(args, **others)

    return with_args
