"""``corral takeover``: take over the data of a stopped KRaft cluster in place."""

from __future__ import annotations

from pathlib import Path

import click

from corral.cli.reporter import TERMINAL
from corral.cli.servers.broker_options import override_options
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.ops.takeover import Options, take_over
from corral.system.errors import StorageError
from corral.system.settings.errors import ConfigError


@click.command()
@click.argument("properties", nargs=-1, required=True, type=click.Path(dir_okay=False, path_type=Path))
@click.option("--dry-run", is_flag=True, help="Only report. This also works while the cluster runs.")
@click.option("--accept-omissions", is_flag=True, help="Go on although something is not carried over.")
@click.option("--no-probe", is_flag=True, help="Do not connect to the other controllers to see that they are stopped.")
@override_options
def takeover(
    properties: tuple[Path, ...],
    dry_run: bool,
    accept_omissions: bool,
    no_probe: bool,
    overrides: tuple[str, ...],
    override_env: tuple[str, ...],
) -> None:
    """Take over the data of a stopped KRaft cluster of Apache Kafka in place.

    Stop all nodes. Run this on each of them with its server.properties; nodes on one machine can be given together.
    Then start each with `corral broker` and the same file. Apache's metadata stays as it is, and the command can be
    repeated.
    """
    nodes = [BrokerArguments(path, overrides=overrides, overrides_from_environment=override_env) for path in properties]
    try:
        take_over(TERMINAL, nodes, Options(dry_run, accept_omissions, probes=not no_probe))
    except (StorageError, ConfigError, OSError) as error:
        raise click.ClickException(str(error)) from None
