"""``corral registry``: run a schema registry in the foreground."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Any

import click

from corral.cli.options import any_file, existing_file, log_level_option
from corral.cli.output import report_errors
from corral.cli.servers.foreground import announce_registry
from corral.system import program
from corral.system.log_lines import log_to_stderr
from corral.system.settings.errors import ConfigError
from corral.system.settings.registry import DEFAULT_PORT

if TYPE_CHECKING:
    from pathlib import Path


@click.command()
@click.argument("properties", required=False, type=any_file)
@click.option("--bootstrap-server", "servers", metavar="HOST:PORT,…", help="The brokers.  [default: 127.0.0.1:9092]")
@click.option("--command-config", type=existing_file, help="Client properties, as Kafka's tools take them.")
@click.option("--port", type=click.IntRange(0, 65535), help=f"Listen on this port.  [default: {DEFAULT_PORT}]")
@click.option("--address", help="Where to listen; 0.0.0.0 for all addresses.  [default: 127.0.0.1]")
@click.option("--users", type=existing_file, help="A file of users, as for the console.")
@click.option(
    "--allow-anonymous", "allows_anonymous", is_flag=True, default=None, help="Do not warn that clients need no login."
)
@click.option("--hostname", "hosts", multiple=True, help="A further name under which clients reach the registry.")
@click.option("--certificate", type=existing_file, help="Serve https with this certificate, in PEM.")
@click.option("--key", type=existing_file, help="The private key of the certificate, in PEM.")
@log_level_option()
def registry(
    properties: Path | None, servers: str | None, hosts: tuple[str, ...], log_level: str, **given: Any
) -> None:
    """Run a schema registry in the foreground until it gets SIGTERM or SIGINT.

    It has Confluent's REST API, and keeps the schemas in the topic _schemas of any Kafka cluster. PROPERTIES is
    Confluent's schema-registry.properties. Options win over the file.
    """
    from corral.registry.config import read_config
    from corral.registry.program import RegistryProgram

    log_to_stderr(log_level)
    options = {
        name: value for name, value in (given | {"hosts": frozenset(hosts) or None}).items() if value is not None
    }
    if properties is None and "command_config" not in options:
        servers = servers or os.environ.get("CORRAL_BOOTSTRAP")
    with report_errors(ConfigError):
        config = read_config(properties, servers, options)
        status = program.run(lambda: RegistryProgram(config), lambda running: announce_registry(running.url))
    sys.exit(status)
