"""``corral registry``: run a schema registry in the foreground."""

from __future__ import annotations

import asyncio
import functools
import os
import sys
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from corral.cli.options import any_file, existing_file, log_level_option
from corral.cli.output import print_json, printable, report_errors, write_line
from corral.cli.progress import progress
from corral.cli.servers.foreground import announce_registry
from corral.system import program
from corral.system.log_lines import log_to_stderr
from corral.system.settings.errors import ConfigError
from corral.system.settings.registry import DEFAULT_PORT, DEFAULT_TOPIC

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.registry.config import RegistryConfig


@click.command()
@click.argument("properties", required=False, type=any_file)
@click.option("--bootstrap-server", "servers", metavar="HOST:PORT,…", help="The brokers.  [default: 127.0.0.1:9092]")
@click.option("--command-config", type=existing_file, help="Client properties, as Kafka's tools take them.")
@click.option(
    "--schemas-topic", "topic", metavar="NAME", help=f"The topic with the schemas.  [default: {DEFAULT_TOPIC}]"
)
@click.option("--port", type=click.IntRange(0, 65535), help=f"Listen on this port.  [default: {DEFAULT_PORT}]")
@click.option("--address", help="Where to listen; 0.0.0.0 for all addresses.  [default: 127.0.0.1]")
@click.option("--users", type=existing_file, help="A file of users, as for the console.")
@click.option(
    "--allow-anonymous", "allows_anonymous", is_flag=True, default=None, help="Do not warn that clients need no login."
)
@click.option("--hostname", "hosts", multiple=True, help="A further name under which clients reach the registry.")
@click.option("--certificate", type=existing_file, help="Serve https with this certificate, in PEM.")
@click.option("--key", type=existing_file, help="The private key of the certificate, in PEM.")
@click.option(
    "--probe-port", type=click.IntRange(1, 65535), help="Also serve /livez, /readyz and /metrics here, without TLS."
)
@click.option("--from-environment", is_flag=True, help="Read SCHEMA_REGISTRY_… variables, as Confluent's image does.")
@click.option("--check", is_flag=True, help="Only list what would not work after a takeover. It writes nothing.")
@click.option("--json", "as_json", is_flag=True, help="With --check: a JSON object for each finding, and the totals.")
@log_level_option()
def registry(
    properties: Path | None,
    servers: str | None,
    topic: str | None,
    hosts: tuple[str, ...],
    probe_port: int | None,
    from_environment: bool,
    check: bool,
    as_json: bool,
    log_level: str,
    **given: Any,
) -> None:
    """Run a schema registry in the foreground until it gets SIGTERM or SIGINT.

    It has Confluent's REST API, and keeps the schemas in the topic _schemas of any Kafka cluster. PROPERTIES is
    Confluent's schema-registry.properties. Options win over the file.

    The exit status of --check is 0 if it has read schemas and found no error, and else 1.
    """
    from corral.ops.container.registry import registry_entries
    from corral.registry.config import inspect_config, read_config

    if as_json and not check:
        raise click.UsageError("--json needs --check")
    log_to_stderr(log_level)
    options = {
        name: value for name, value in (given | {"hosts": frozenset(hosts) or None}).items() if value is not None
    }
    with report_errors(ConfigError):
        variables = registry_entries(os.environ) if from_environment else []
        if properties is None and "command_config" not in options and not variables:
            servers = servers or os.environ.get("CORRAL_BOOTSTRAP")
        sources = properties, servers, options, variables
        config, refusals = inspect_config(*sources) if check else (read_config(*sources), [])
        config = replace(config, topic=config.topic if topic is None else topic, probe_port=probe_port)
        status = _check(config, refusals, as_json=as_json) if check else _serve(config)
    sys.exit(status)


def _serve(config: RegistryConfig) -> int:
    from corral.registry.program import RegistryProgram

    return program.run(lambda: RegistryProgram(config), lambda running: announce_registry(running.url))


def _check(config: RegistryConfig, refusals: Sequence[ConfigError], *, as_json: bool) -> int:
    from corral.kafka.client.errors import ClientError
    from corral.registry.takeover.check import check_takeover

    with report_errors(ClientError):
        report = asyncio.run(check_takeover(config, refusals, functools.partial(progress, is_alone=True)))
    errors = sum(finding.level == "error" for finding in report.findings)
    totals = {"records": report.records, "subjects": report.subjects, "versions": report.versions}
    totals |= {"errors": errors, "warnings": len(report.findings) - errors}
    for finding in report.findings:
        if as_json:
            print_json(finding._asdict())
        else:
            write_line(printable(str(finding)))
    if as_json:
        print_json({"kind": "totals", **totals})
    else:
        counts = ", ".join(f"{count} {name.removesuffix('s' * (count == 1))}" for name, count in totals.items())
        write_line(f"{'Not ready' if errors else 'Ready'} for a takeover of {config.topic}: {counts}")
    return 1 if errors else 0
