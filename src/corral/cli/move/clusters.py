"""The two clusters that a command of ``corral move`` works with."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.advice import completing_errors
from corral.cli.messaging.cluster import load_properties
from corral.cli.options import existing_file
from corral.kafka.client.blocking import run_blocking
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import explain
from corral.kafka.copying.client import CLIENT_ID, CopyClient, run_with
from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.inventory import OPEN_WAIT_S
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


ALL_TOPICS: Final = ("*",)
"""The patterns if none are given. Compare with ``is`` to tell that from ``--topic '*'``."""
MOVE: Final = "move"
"""The name of a move if none is given."""

wait_option: Final = click.option(
    "--wait",
    type=click.FloatRange(0),
    default=OPEN_WAIT_S,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for open transactions, which hide all later records.",
)


def two_clusters(command: Callable[..., Any]) -> Callable[..., Any]:
    """The options that name both clusters, the move and its topics. Errors become a line and exit status 1.

    The command may be a coroutine function.
    """

    @click.option(
        *("--from", "source"),
        required=True,
        metavar="HOST:PORT,…",
        envvar="CORRAL_MOVE_FROM",
        help="The cluster to leave; also from $CORRAL_MOVE_FROM.",
    )
    @click.option(
        *("--to", "target"),
        required=True,
        metavar="HOST:PORT,…",
        envvar="CORRAL_MOVE_TO",
        help="The new cluster; also from $CORRAL_MOVE_TO.",
    )
    @click.option(
        "--command-config",
        type=existing_file,
        help="Client properties for both clusters, as Kafka's tools take them.",
    )
    @click.option(
        "--from-config",
        type=existing_file,
        envvar="CORRAL_MOVE_FROM_CONFIG",
        help="Client properties for --from only.",
    )
    @click.option(
        "--to-config",
        type=existing_file,
        envvar="CORRAL_MOVE_TO_CONFIG",
        help="Client properties for --to only.",
    )
    @click.option(
        "--topic", "patterns", multiple=True, help="A topic, or a pattern such as 'orders-*'.  [default: all]"
    )
    @click.option("--name", default=MOVE, show_default=True, help="Separates moves into the same cluster.")
    @functools.wraps(command)
    @completing_errors()
    def with_clusters(
        source: str,
        target: str,
        command_config: Path | None,
        from_config: Path | None,
        to_config: Path | None,
        patterns: tuple[str, ...],
        **more: Any,
    ) -> None:
        from confluent_kafka import KafkaException

        try:
            # What is forced may not need both clusters.
            is_needed = not more.get("force")
            old = _connect(source, from_config or command_config, is_needed=is_needed)
            new = _connect(target, to_config or command_config, is_needed=is_needed)
            work = command(source=old, target=new, patterns=patterns or ALL_TOPICS, **more)
            if work is not None:
                run_with(work, old, new)
        except (CopyError, ClientError, ConfigError) as error:
            raise click.ClickException(str(error)) from error
        except KafkaException as error:
            raise click.ClickException(explain(error.args[0])) from error

    return with_clusters


def report(warnings: Iterable[str], errors: Iterable[str] = ()) -> None:
    """Print messages. The exit status is 1 if there is an error."""
    for warning in warnings:
        click.echo(f"Warning: {warning}", err=True)
    lines = [f"Error: {error}" for error in errors]
    if lines:
        click.echo("\n".join(lines), err=True)
        raise click.exceptions.Exit(1)


def _connect(address: str, path: Path | None, *, is_needed: bool) -> CopyClient:
    """Read client properties, and try them, so that a mistake is named at once. Raises ClientError."""
    properties = load_properties(path, {"bootstrap.servers": address})
    if is_needed:
        run_blocking(KafkaClient(properties, CLIENT_ID, fail_fast=True), KafkaClient.metadata)
    return CopyClient(properties)
