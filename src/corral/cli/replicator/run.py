"""``corral replicator run``: tasks of a file in one process, with a coordination service beside them."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from corral import client
from corral.cli.replicator.service import Service, client_configuration_option, explained
from corral.cli.replicator.tasks_file import read_tasks
from corral.cli.servers.foreground import LEVELS, log_to_stderr, own_command
from corral.mysql.pipeline.from_task import make_run
from corral.mysql.tasks.core import Core
from corral.mysql.tasks.registry import Registry, UnknownTaskError
from corral.mysql.tasks.secrets import Vault
from corral.system import program
from corral.zookeeper.server.config import ServerConfig
from corral.zookeeper.server.server import Server

if TYPE_CHECKING:
    from collections.abc import Mapping


class Replicator:
    """Runs the tasks of a file. The coordination service runs beside them if there is no other."""

    def __init__(
        self, tasks: Mapping[str, dict[str, Any]], vault: Vault, coordination: Server | None, service: Service
    ) -> None:
        self.stopped = asyncio.Event()
        self.failed: Exception | None = None
        self.tasks = tasks
        self.service = service
        self._vault = vault
        self._coordination = coordination
        self._client: client.Client | None = None
        self._running: list[asyncio.Task[Any]] = []

    async def start(self) -> None:
        """Return when the tasks are registered. Raises StorageError, OSError, ConnectionLoss."""
        if self._coordination is not None:
            await self._coordination.start()
            self.service = Service(f"127.0.0.1:{self._coordination.port}")
            self._running.append(asyncio.create_task(self._coordination.stopped.wait()))
        self._client, acl = self.service.connect()
        await self._client.start()
        await acl.read(self._client)
        self._running.append(asyncio.create_task(acl.follow(self._client)))
        registry = Registry(self._client, self._vault, "corral replicator run")
        for name, settings in self.tasks.items():
            try:
                await registry.change(name, settings)
            except UnknownTaskError:
                await registry.create(name, settings)
        worker = f"{socket.gethostname()}:{os.getpid()}"
        core = Core(self._client, self._vault, worker, make_run, names=list(self.tasks))
        self._running.append(asyncio.create_task(core.run(), name="tasks"))
        for each in self._running:
            each.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        """Neither part is of use without the other."""
        error = None if task.cancelled() else task.exception()
        if self._coordination is not None and self._coordination.failed is not None:
            error = self._coordination.failed
        if isinstance(error, Exception):
            self.failed = self.failed or error
        self.stopped.set()

    async def stop(self) -> None:
        """Give the tasks back, and end the coordination service last."""
        for each in self._running:
            each.cancel()
        if self._running:
            await asyncio.wait(self._running)
        if self._client is not None:
            await self._client.close()
        if self._coordination is not None:
            await self._coordination.stop()


def _announce(running: Replicator) -> None:
    click.echo(f"Copying {', '.join(running.tasks)}. To look at the tasks, in another terminal:")
    click.echo(f"    {own_command()} replicator task list --zookeeper {running.service.address}")


@click.command()
@click.argument("tasks", type=click.Path(path_type=Path, dir_okay=False))
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    default="corral-data/replicator",
    show_default=True,
    help="Where the coordination service and the key for passwords are kept.",
)
@click.option("--zookeeper", metavar="HOST:PORT", help="Use this coordination service instead of an own one.")
@click.option("--zookeeper-port", type=click.IntRange(0, 65535), default=2181, show_default=True)
@client_configuration_option
@click.option("--log-level", type=click.Choice(LEVELS, case_sensitive=False), default="info", show_default=True)
def run(
    tasks: Path,
    data_dir: Path,
    zookeeper: str | None,
    zookeeper_port: int,
    client_configuration: Path | None,
    log_level: str,
) -> None:
    """Run the tasks of a file until SIGTERM or SIGINT.

    Everything is in this process, also the coordination service that keeps the state of the tasks.
    """
    if client_configuration is not None and zookeeper is None:
        raise click.UsageError("--client-configuration is for the coordination service of --zookeeper")
    log_to_stderr(log_level)
    tables = read_tasks(tasks)
    data_dir.mkdir(parents=True, exist_ok=True)

    def make() -> Replicator:
        own = None
        if zookeeper is None:
            own = Server(ServerConfig(data_dir=data_dir, client_port=zookeeper_port, client_port_address="127.0.0.1"))
        return Replicator(tables, Vault.open(data_dir / "key"), own, Service(zookeeper or "", client_configuration))

    try:
        with explained():
            status = program.run(make, _announce)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        place = f"127.0.0.1:{zookeeper_port}"
        raise click.ClickException(
            f"{place} is in use: if that is a coordination service, use it with --zookeeper {place};"
            " otherwise choose another port with --zookeeper-port"
        ) from error
    sys.exit(status)
