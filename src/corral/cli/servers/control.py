"""``corral start``, ``stop``, ``restart`` and ``status``: control a server in the background, as zkServer.sh does.

They control a broker if the configuration file is a ``server.properties``, or if the word ``broker`` stands for a file.
"""

import functools
import os
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from corral.cli.files.initialize import data_directories
from corral.ops.processes import background
from corral.ops.processes.background import Program
from corral.ops.processes.file_kinds import is_broker_file
from corral.ops.processes.pidfile import PidFile
from corral.ops.processes.server_arguments import Request, configuration_options, listening_place, read_configuration
from corral.ops.processes.server_status import ask_status

if TYPE_CHECKING:
    from corral.ops.processes.broker_arguments import BrokerRequest

__all__ = ["restart", "start", "status", "stop"]


def program_of(request: Request, environment: Mapping[str, str] = os.environ, *, is_to_run: bool = True) -> Program:
    """The server or broker that a request describes; ``is_to_run`` is false if it is only asked or stopped."""
    broker = broker_request(request, environment)
    if broker is not None:
        # Imported here because most commands concern a coordination server.
        from corral.ops.processes.broker_program import broker_program

        return broker_program(broker, environment)
    if request.zookeeper_port is not None:
        raise click.UsageError("--zookeeper-port is for a broker without a file: corral start broker")
    config = read_configuration(request, environment, is_to_run=is_to_run).config
    pid_file = pid_file_in(config.data_dir, environment)
    log_directory = Path(environment.get("ZOO_LOG_DIR") or config.data_dir)
    directories = {pid_file.path.parent, log_directory} - {config.data_dir}
    if config.storage.datadir_autocreate:
        directories.add(config.data_dir)
    address = listening_place(config)
    return Program(
        command=(sys.executable, "-m", "corral", "server", *request.as_arguments()),
        address=address,
        pid_file=pid_file,
        log_file=log_directory / "corral-server.log",
        directories=tuple(directories),
        disks=(config.data_dir, config.data_log_dir, log_directory),
        ask=lambda: ask_status(*address, tls=config.secure.tls if config.secure.is_only_port else None),
        needs_others=config.is_member,
    )


def broker_request(request: Request, environment: Mapping[str, str]) -> "BrokerRequest | None":
    """The request for a broker, if the word ``broker`` or a ``server.properties`` was given; else None."""
    path = request.file(environment)
    if path is None:
        return None
    if not path.exists() and request.arguments == ("broker",):
        path = None
    elif not is_broker_file(path):
        return None
    from corral.ops.processes.broker_arguments import BrokerRequest

    return BrokerRequest(path, request.port, request.host, request.data_dir, zookeeper_port=request.zookeeper_port)


def pid_file_in(data_directory: Path, environment: Mapping[str, str]) -> PidFile:
    """The pid file of the server of a data directory."""
    return PidFile(Path(environment.get("ZOOPIDFILE") or data_directory / "zookeeper_server.pid"))


def pid_file_of(request: Request, environment: Mapping[str, str] = os.environ) -> PidFile:
    """The pid file of a server to stop. Its configuration may have become wrong since its start.

    Raises:
        click.ClickException: the configuration does not even name the data directory.
    """
    try:
        return program_of(request, environment, is_to_run=False).pid_file
    except click.ClickException as error:
        path = request.file(environment)
        if path is None:
            raise
        if is_broker_file(path):
            from corral.ops.processes import broker_program

            data_directory = broker_program.first_log_directory(path)
            pid_file = broker_program.pid_file_in(data_directory)
        else:
            data_directory, _ = data_directories(path)
            pid_file = pid_file_in(data_directory, environment)
        click.echo(f"{error.message}; stopping the server of {data_directory} all the same", err=True)
        return pid_file


def program_options(command: Callable[..., None]) -> Callable[..., None]:
    """What `corral server` takes, and the port of the coordination service beside a broker."""

    @configuration_options
    @click.option(
        "--zookeeper-port",
        type=click.IntRange(0, 65535),
        help="For `broker`: port of the coordination service that runs beside it.",
    )
    @functools.wraps(command)
    def with_port(request: Request, zookeeper_port: int | None, **others: object) -> None:
        command(request._replace(zookeeper_port=zookeeper_port), **others)

    return with_port


@click.command()
@program_options
def start(request: Request) -> None:
    """Start a server in the background.

    It takes what `corral server` takes; its output goes to corral-server.log in the data directory or in $ZOO_LOG_DIR.
    A server.properties, or the word `broker`, starts a broker.
    """
    sys.exit(background.start(program_of(request)))


@click.command()
@program_options
def stop(request: Request) -> None:
    """Stop a server in the background.

    Use the same arguments as for its start. They name its data directory and pid file.
    """
    sys.exit(background.stop(pid_file_of(request)))


@click.command()
@program_options
def restart(request: Request) -> None:
    """Stop a server in the background, if it runs, and start it again."""
    program = program_of(request)
    sys.exit(background.stop(program.pid_file) or background.start(program))


@click.command()
@program_options
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def status(request: Request, as_json: bool) -> None:
    """Print whether a server serves clients, and its mode. The exit status is 0 if it does."""
    sys.exit(background.print_status(program_of(request, is_to_run=False), as_json=as_json))
