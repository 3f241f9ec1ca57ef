"""``corral secure-znodes``: change the ACLs of existing znodes, as Kafka's zookeeper-security-migration.sh does."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import click

from corral import client
from corral.cli.options import existing_file
from corral.cli.output import TERMINAL
from corral.client import Acl
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.ops.secure_znodes import migrate_acls
from corral.system.settings.errors import ConfigError


def _parse_identities(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[Acl, ...]:
    identities = [text.partition(":") for text in texts]
    if not all(name and scheme not in ("", "world", "auth") for scheme, _, name in identities):
        raise click.BadParameter(
            "write SCHEME:ID, such as x509:CN=app,O=Corral. The identities of a client are shown by"
            " `corral shell --zookeeper HOST:PORT --client-configuration FILE whoami`"
        )
    return tuple(Acl(scheme, name) for scheme, _, name in identities)


@click.command("secure-znodes")
@click.argument("properties", metavar="SERVER_PROPERTIES", type=existing_file)
@click.option(
    "--client-configuration",
    type=existing_file,
    help="Settings of ZooKeeper's super user, who then makes the changes.  [default: those of the broker]",
)
@click.option("--path", "paths", multiple=True, metavar="PATH", help="Also close this subtree of another application.")
@click.option(
    "--allow",
    "others",
    multiple=True,
    metavar="SCHEME:ID",
    callback=_parse_identities,
    help="Another identity that keeps its access to the znodes that are not the brokers' own.",
)
@click.option("--brokers-only", is_flag=True, help="Change only the brokers' znodes and their chroot.")
@click.option("--open", "is_opening", is_flag=True, help="The way back: open the znodes to every client again.")
@click.option("--dry-run", is_flag=True, help="Only print the ACLs that would be set.")
def secure_znodes(
    properties: Path,
    client_configuration: Path | None,
    paths: tuple[str, ...],
    others: tuple[Acl, ...],
    brokers_only: bool,
    is_opening: bool,
    dry_run: bool,
) -> None:
    """Close the existing znodes of a cluster to all clients but its brokers.

    The brokers' znodes get the ACLs that zookeeper.set.acl and zookeeper.acl.private in SERVER_PROPERTIES give new
    ones. Restart all brokers with these settings first. The root, /zookeeper, and the znodes of the replicator and the
    mover are closed, too. Brokers and clients can go on working, and the command can be repeated.

    The exit status is 1 if a znode could not be changed.
    """
    config = BrokerArguments(properties).read().config
    if not is_opening and not config.zookeeper_client.sets_acl:
        raise click.ClickException(
            f"{properties} lacks zookeeper.set.acl=true, so new znodes would be open. Add it and restart the brokers"
        )
    if brokers_only and (paths or others):
        raise click.UsageError("--brokers-only cannot be combined with --path or --allow")

    try:
        is_complete = asyncio.run(
            migrate_acls(
                TERMINAL,
                config,
                client_configuration,
                paths,
                others,
                brokers_only=brokers_only,
                is_opening=is_opening,
                dry_run=dry_run,
            )
        )
    except (client.KeeperError, ConfigError, OSError, ValueError) as error:
        raise click.ClickException(f"the ACLs were not all changed: {error}") from error
    sys.exit(0 if is_complete else 1)
