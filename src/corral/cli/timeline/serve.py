"""``corral timeline serve``: queries over HTTP."""

from __future__ import annotations

import errno
import threading
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from corral.cli.options import bundle, existing_file, option_group
from corral.cli.timeline.options import (
    client_properties,
    command_config_option,
    stopping,
    table_options,
    task_options,
    with_data,
)
from corral.system.http.anonymous import Access
from corral.system.log_lines import log_to_stderr
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from corral.kafka.client.properties import ClientProperties
    from corral.timeline.iceberg.link import Link
    from corral.timeline.specification.model import Specification
    from corral.timeline.tasks.supervisors import Supervisors
    from corral.timeline.tasks.task import Limits, Task


class Place(NamedTuple):
    """Where to listen, and for which clients, and where the queries run."""

    address: str
    port: int | None
    """None: there is no server."""
    users: Path | None
    certificate: Path | None
    key: Path | None
    hosts: tuple[str, ...] = ()
    spark: str | None = None


spark_option = click.option(
    "--spark",
    metavar="URL",
    envvar="CORRAL_SPARK",
    show_envvar=True,
    help="Run queries on this Spark Connect server, such as sc://localhost:15002.  [default: DuckDB, in this process]",
)


server_options = option_group(
    click.option("--address", default="127.0.0.1", show_default=True, help="The address on which to answer queries."),
    click.option("--host", "hosts", multiple=True, help="A further name under which clients reach the server."),
    click.option("--users", type=existing_file, help="Ask for names and passwords; the file is that of the console."),
    click.option("--certificate", type=existing_file, help="PEM file; serves https."),
    click.option("--key", type=existing_file, help="The key of the certificate, in PEM."),
    spark_option,
    bundle("place", Place),
)
"""The command gets these and its own ``--port`` as ``place``."""


@contextmanager
def serving(
    home: Path, place: Place, tasks: Sequence[Task] = (), supervisors: Supervisors | None = None
) -> Iterator[None]:
    """Answer queries while the block runs."""
    from corral.timeline.http.server import TimelineServer

    try:
        server = TimelineServer(
            home,
            place.address,
            place.port or 0,
            users=place.users,
            hosts=place.hosts,
            certificate=place.certificate,
            key=place.key,
            tasks=tasks,
            supervisors=supervisors,
            spark=place.spark,
        )
        server.start()
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            reason = f"port {place.port} of {place.address} is in use: choose another one with --port"
            raise click.ClickException(reason) from error
        raise click.ClickException(f"cannot listen on {place.address}: {error.strerror}") from error
    try:
        click.echo(f"Queries are answered at {server.url}")
        yield
    finally:
        server.stop()


@click.command()
@click.option("--port", type=click.IntRange(0, 65535), default=8082, show_default=True, help="0 takes a free one.")
@server_options
@with_data
@task_options
@table_options
@command_config_option
@click.option("--allow-anonymous", "allows_anonymous", is_flag=True, help="Do not warn that clients need no login.")
def serve(
    home: Path, place: Place, limits: Limits, shared: ClientProperties | None, link: Link | None, allows_anonymous: bool
) -> None:
    """Answer queries as Apache Druid does, until SIGTERM or SIGINT.

    It also takes Druid's specifications for Kafka, and runs their tasks. Other processes may write other datasources at
    the same time.
    """
    from corral.timeline.tasks.supervisors import Supervisors

    log_to_stderr("warning")
    if Access(
        shared is not None and shared.has_credentials, place.users is not None, allows_anonymous
    ).lends_credentials:
        click.echo(
            f"Warning: everybody who reaches {place.address} can read topics with the credentials of --command-config,"
            " by submitting a task; use --users, or --allow-anonymous if that is wanted",
            err=True,
        )
    stopped = threading.Event()
    with (
        stopping(stopped),
        Supervisors(home, lambda given: _submitted_properties(given, shared), limits, link=link) as supervisors,
        serving(home, place, supervisors=supervisors),
    ):
        stopped.wait()


def _submitted_properties(given: Specification, shared: ClientProperties | None) -> ClientProperties:
    from corral.kafka.client.properties import LIBRARY_KEYS
    from corral.timeline.errors import SpecificationError

    place = Path("consumerProperties")
    if loading := LIBRARY_KEYS & given.client.keys():
        raise SpecificationError(str(place), f"{min(loading)} loads a library, which a submitted task may not do")
    # A submitted specification must not send this process's credentials to a host of its choice.
    if shared is not None and given.client.get("bootstrap.servers") != shared.bootstrap_servers:
        shared = None
    try:
        return client_properties(given, place, shared)
    except click.ClickException as error:
        raise SpecificationError(str(place), error.message.removeprefix(f"{place}: ")) from error
