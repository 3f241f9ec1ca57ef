"""The commands of the Helm chart's hooks and web servers. The entry point has them as ``pod COMMAND``."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote

import click

from corral.ops.errors import OpsError
from corral.ops.pods.api import KubernetesApi
from corral.ops.pods.credentials import Credentials, write_scratch
from corral.ops.pods.stopping import StopGuard
from corral.system.http.users import Role, make_user

_CONTAINER_LOG: Final = Path("/proc/1/fd/2")
_brokers_option: Final = click.option("--brokers", type=click.IntRange(1), required=True, help="The number of pods.")


@click.group()
def pod() -> None:
    """For the pods of the Helm chart. The hooks import the Kafka client only if they need it."""


@pod.command("pre-stop")
@click.option("--wait", "limit_s", type=click.FloatRange(0), required=True, metavar="SECONDS")
def pre_stop(limit_s: float) -> None:
    """Wait until this pod may stop."""
    guard = StopGuard(os.environ, KubernetesApi(os.environ), _try_drain if "CORRAL_THROTTLE" in os.environ else None)
    if obstacle := guard.wait(limit_s, lambda text: _log(f"waiting: {text}"), time.monotonic, time.sleep):
        _log(f"stopping although it is not safe: {obstacle}")
        raise click.ClickException(f"this stop is not safe: {obstacle}")


def _try_drain(brokers: int) -> str | None:
    from corral.ops.pods.scaling import Scaling

    try:
        Scaling(os.environ, _log).drain_if_used(brokers)
    except (OpsError, OSError) as error:
        return str(error)
    return None


def _log(text: str) -> None:
    """Kubernetes drops the output of a hook, so the line also goes to that of the container's first process."""
    click.echo(text)
    if KubernetesApi(os.environ).is_configured:
        with suppress(OSError), _CONTAINER_LOG.open("a") as log:
            log.write(f"pre-stop: {text}\n")


@pod.command()
@_brokers_option
def drain(brokers: int) -> None:
    """Move all replicas away from the brokers that an upgrade will remove, and uncordon those that it keeps."""
    from corral.ops.pods.scaling import Scaling

    Scaling(os.environ, click.echo).prepare(brokers)


@pod.command()
@_brokers_option
@click.option("--balance/--no-balance", "balances", default=True)
def finish(brokers: int, balances: bool) -> None:
    """Wait for the pods, create users, unregister removed brokers, and give replicas to new ones."""
    from corral.ops.pods.scaling import Scaling

    Scaling(os.environ, click.echo).finish(brokers, balances=balances)


@pod.command("console", context_settings={"ignore_unknown_options": True})
@click.argument("arguments", nargs=-1)
@click.pass_context
def web_server(context: click.Context, arguments: tuple[str, ...]) -> None:
    """Write the files with credentials, and run the server of this name."""
    from corral.cli.main import corral

    credentials = Credentials(os.environ)
    credentials.write_zookeeper_client()
    if "CORRAL_BOOTSTRAP" in os.environ:
        credentials.write_kafka_client()
    login = ""
    if credentials.has_logins:
        password = credentials.password("admin")
        write_scratch("users", [make_user("admin", Role.ADMIN, password).line])
        login = f"admin:{quote(password, safe='')}@"
    if registry := os.environ.get("CORRAL_REGISTRY_ADDRESS"):
        arguments += ("--schema-registry", f"{'https' if credentials.has_tls else 'http'}://{login}{registry}")
    # In this process, so that the password is on no command line.
    corral.main([str(context.info_name), *arguments], prog_name="corral")


pod.add_command(web_server, "registry")
