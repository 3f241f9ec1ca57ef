"""The command line of ``corral doctor``."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.ops.doctor.coordination import ANSWER_S, ask_member, check_address, check_server, log_in, worst_first
from corral.ops.doctor.findings import Finding, Level, advice, error
from corral.ops.processes.file_kinds import is_broker_file
from corral.ops.processes.server_status import ask_status
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterable

_DEFAULT: Final = "127.0.0.1:2181"
_BROKER_PORTS: Final = range(9092, 9100)
_COLORS: Final = {Level.ERROR: "red", Level.WARNING: "yellow", Level.ADVICE: "cyan"}


@click.command()
@click.argument("target", required=False, metavar="[ZOO_CFG | SERVER_PROPERTIES | HOST:PORT]")
@click.option(
    "--command-config",
    "properties",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="For HOST:PORT with TLS or logins: the settings of a client, as the tools of Kafka and ZooKeeper take them.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def doctor(target: str | None, properties: Path | None, as_json: bool) -> None:
    """Say what is wrong with a server, what will go wrong, and how to fix it.

    With the configuration file of a server on this machine, its settings, files, disks, ports, certificates and limits
    are checked, and the other members. With HOST:PORT, what a server or broker tells of itself and of its cluster;
    Apache's, too. Without an argument, 127.0.0.1:2181 is asked. Nothing is changed.

    The exit status is 0 if nothing is wrong, 1 if something will go wrong, and 2 if something does not work.
    """
    name = target or os.environ.get("CORRAL_BOOTSTRAP") or _DEFAULT
    found = worst_first(examine(name, properties))
    worst = max((each.level for each in found), default=Level.ADVICE)
    if as_json:
        report = {"target": name, "status": int(worst), "findings": [each.to_json() for each in found]}
        click.echo(json.dumps(report, indent=2))
    else:
        for each in found:
            click.secho(f"{each.level.name}: {each.problem}", fg=_COLORS[each.level])
            click.echo(f"  Consequence: {each.consequence}")
            click.echo(f"  What to do:  {each.remedy}")
        click.echo(_summary(name, found))
    sys.exit(int(worst))


def _summary(name: str, found: Iterable[Finding]) -> str:
    levels = [each.level for each in found]
    counts = [(levels.count(level), level.name.lower()) for level in (Level.ERROR, Level.WARNING)]
    texts = [f"{count} {noun}{'' if count == 1 else 's'}" for count, noun in counts if count]
    return f"{name}: {' and '.join(texts) or 'nothing is wrong'}"


def examine(target: str, properties: Path | None = None) -> Iterable[Finding]:
    """All findings about a configuration file or an address. Raises click.ClickException if it is neither."""
    path = Path(target)
    if path.is_file():
        return _examine_file(path)
    host, _, port = target.rpartition(":")
    if not host or not port.isdecimal() or "/" in target:
        raise click.ClickException(f"{target} is neither a file nor HOST:PORT")
    if properties is not None:
        return _examine_as_client(target, properties)
    return _examine_address(host.strip("[]"), int(port))


def _examine_file(path: Path) -> Iterable[Finding]:
    if is_broker_file(path):
        from corral.kafka.server.config import read as read_broker
        from corral.ops.doctor.brokers import check_broker

        try:
            return check_broker(read_broker(path, (), os.environ), path)
        except ConfigError as problem:
            return [_refused(problem, path, "broker")]
    from corral.zookeeper.server.config import read

    try:
        return check_server(read(path, arguments=(), environment=os.environ), path)
    except ConfigError as problem:
        return [_refused(problem, path, "server")]


def _refused(problem: ConfigError, path: Path, kind: str) -> Finding:
    """The configuration cannot be used."""
    if isinstance(problem.__context__, PermissionError):
        remedy = "run this check as the user of the server, or give this user the file"
    else:
        remedy = f"correct {path}, or the file that it names"
    return error(str(problem), f"the {kind} cannot start", remedy)


def _examine_as_client(address: str, properties: Path) -> Iterable[Finding]:
    if "client.secure" in properties.read_text("latin-1") or "java.security.auth" in properties.read_text("latin-1"):
        problem = asyncio.run(log_in(address, properties)).problem
        return [error(problem, "clients with these settings fail, too", "see its log")] if problem else []
    from corral.cli.messaging.client_properties import read_client_properties
    from corral.ops.doctor.brokers import check_cluster

    return check_cluster(address, read_client_properties(properties))


def _examine_address(host: str, port: int) -> Iterable[Finding]:
    from corral.ops.doctor.brokers import check_cluster
    from corral.ops.doctor.certificates import certificate_of, check_shown_certificate
    from corral.ops.processes.broker_program import ask_broker

    # Servers log what they do not understand, so the question that fits the port comes first.
    is_broker = port in _BROKER_PORTS and ask_broker(host, port).mode is not None
    if not is_broker and ask_status(host, port, ANSWER_S).is_running:
        return check_address(host, port)
    if is_broker or ask_broker(host, port).mode is not None:
        return check_cluster(f"{host}:{port}")
    if certificate_of(host, port, ANSWER_S) is not None:
        rest = advice(
            "the port takes only TLS, so only its certificate was checked",
            "other problems are not in this list",
            "add --command-config FILE with the settings of a client",
        )
        return [*check_shown_certificate(host, port, ANSWER_S), rest]
    reason = ask_member("", host, port).problem
    return [error(f"no server answers: {reason}", "no client is served", "start the server, or check the address")]
