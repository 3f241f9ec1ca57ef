"""``corral demo``: the services and the console with a sample shop, until Ctrl-C."""

from __future__ import annotations

import signal
from typing import Final

import click

from corral.ops.demo.children import Children
from corral.ops.demo.stage import Stage
from corral.ops.processes.broker_arguments import is_port_taken
from corral.system.settings.console import DEFAULT_PORT

_ENDING_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def _stop(*_: object) -> None:
    # A second signal must not interrupt the cleanup.
    for number in _ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


@click.command()
@click.option(
    "--port",
    "--console-port",
    type=click.IntRange(0, 65535),
    help=f"The console's port; 0 takes a free one.  [default: {DEFAULT_PORT}, or a free one]",
)
@click.option("--no-database", is_flag=True, help="Start no MariaDB or MySQL server, even if one is installed.")
def demo(port: int | None, no_database: bool) -> None:
    """Run a broker, ZooKeeper and the console with a sample shop, until SIGINT or SIGTERM.

    If mariadbd or mysqld is installed, the orders come from a table of a private server, through the replicator.
    Everything listens on 127.0.0.1 and lives in a temporary directory, which is deleted at the end.
    """
    if port is None:
        port = 0 if is_port_taken(DEFAULT_PORT, "127.0.0.1") else DEFAULT_PORT
    elif port and is_port_taken(port, "127.0.0.1"):
        raise click.ClickException(f"port {port} is in use by another process; choose another one with --port")
    for number in _ENDING_SIGNALS:
        if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _stop)
    try:
        with Children() as children:
            click.echo(f"Starting the demo in {children.directory} ...")
            stage = Stage(children, click.echo)
            url = stage.start(port, uses_database=not no_database)
            click.echo(f"\nThe demo is ready: {url}\nCtrl-C stops it and deletes its data.")
            stage.watch()
    except KeyboardInterrupt:
        pass
