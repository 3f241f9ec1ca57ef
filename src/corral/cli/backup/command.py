"""The command lines of ``corral backup`` and ``corral restore``."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.cli.combinations import given_options
from corral.cli.messaging.cluster import cluster_options, explain_errors
from corral.cli.move.clusters import wait_option
from corral.cli.move.registries import registry_options
from corral.cli.options import client_configuration_option, parse_settings
from corral.cli.output import INCOMPLETE, printable, report_errors
from corral.cli.progress import progress
from corral.client import Acl
from corral.kafka.copying.client import CopyClient, run_with
from corral.kafka.copying.errors import CopyError
from corral.kafka.tiers.stores import StoreError
from corral.ops.backup.archive import ZNODES, Archive, BackupError
from corral.ops.backup.plan import StoredPlan
from corral.ops.backup.restoring import TopicRestore
from corral.ops.backup.saving import Backup
from corral.ops.backup.znodes import SavedZnodes, Service

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from corral.cli.messaging.cluster import Cluster
    from corral.registry.copying.checking import RegistryOptions


_PATHS_SHOWN: Final = 10
_BROKER_OPTIONS: Final = "--bootstrap-server --command-config"
_ERRORS: Final = (BackupError, CopyError, StoreError)
_COORDINATION: Final = click.option(
    "--coordination",
    "--zookeeper",
    "coordination",
    metavar="HOST:PORT,…[/PATH]",
    help="The coordination service, or the part of it below a znode.",
)


def _client(cluster: Cluster) -> CopyClient:
    cluster.check_access()
    return CopyClient(cluster.properties)


def _print_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        click.echo(f"Warning: {warning}", err=True)


def _print_missing(messages: Sequence[str]) -> None:
    for message in messages:
        click.echo(f"Missing: {printable(message)}", err=True)


def _parse_acl(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> list[Acl]:
    try:
        return [Acl.parse(text) for text in texts]
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.command()
@click.argument("destination", metavar="FOLDER | s3://BUCKET/PREFIX")
@_COORDINATION
@client_configuration_option
@cluster_options
@click.option("--topic", "topics", multiple=True, metavar="NAME", help="Only this topic; may be given several times.")
@registry_options(target=False)
@wait_option
def backup(
    cluster: Cluster,
    destination: str,
    coordination: str | None,
    client_configuration: Path | None,
    topics: tuple[str, ...],
    registries: RegistryOptions,
    wait: float,
) -> None:
    """Save the znodes of a coordination service, and the topics and groups of brokers, while clients go on working.

    Name the services with --zookeeper, with --bootstrap-server, or with both. Everything that was written is read
    again and checked. If a backup is interrupted, the same command goes on with it. The exit status is 3 if the backup
    can be restored but lacks something, which is then named.
    """
    has_topics = bool(given_options(_BROKER_OPTIONS, or_in_environment=True))
    if not has_topics and coordination is None:
        raise click.UsageError("name what to save: --zookeeper HOST:PORT, --bootstrap-server HOST:PORT, or both")
    service = None if coordination is None else Service(coordination, client_configuration)
    with report_errors(*_ERRORS), explain_errors(cluster):
        clients = [_client(cluster)] if has_topics else []
        job = Backup(destination, next(iter(clients), None), service, topics, registries)
        run_with(job.begin(wait), *clients)
        plan = job.plan
        _print_warnings(job.warnings)
        job.warnings.clear()
        if job.znode_count is not None:
            click.echo(f"Read {job.znode_count} znodes.")
        if job.is_continued:
            click.echo(f"Going on with the backup of {plan.made}.")
        with progress("saving records", job.offset_count, is_alone=True) as advance:
            run_with(job.save_records(advance), *clients)
        with progress("checking", job.offset_count, is_alone=True) as advance:
            records, missing = job.finish(advance)
    _print_warnings(job.warnings)
    if job.schema_count:
        click.echo(f"Saved the schemas that the records use: {job.schema_count}.")
    if plan.has_topics:
        click.echo(
            f"Saved {records} records. Topics: {len(plan.topics)}; groups with their offsets: {len(plan.groups)}."
        )
    # The services are placeholders, because a backup is restored into an empty or another cluster.
    services = (" --zookeeper HOST:PORT" if plan.has_znodes else "") + (" -b HOST:PORT" if plan.has_topics else "")
    command = f"corral restore {shlex.quote(destination)}{services}"
    if missing:
        _print_missing(missing)
        click.echo(f"The backup is INCOMPLETE. What it has can be restored with: {command}")
        raise click.exceptions.Exit(INCOMPLETE)
    click.echo(f"Every object was read again and is intact. Restore with: {command}")


@click.command()
@click.argument("source", metavar="FOLDER | s3://BUCKET/PREFIX")
@_COORDINATION
@client_configuration_option
@cluster_options
@click.option("--topic", "topics", multiple=True, metavar="NAME", help="Only this topic; may be given several times.")
@click.option(
    "--overwrite", is_flag=True, help="Replace the data of znodes that exist. Otherwise they stay as they are."
)
@click.option(
    "--config",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    callback=lambda _context, _option, texts: parse_settings(texts),
    help="A setting for all restored topics, in place of the saved one; may be given several times.",
)
@click.option(
    "--acl",
    multiple=True,
    metavar="SCHEME:ID:PERMISSIONS",
    callback=_parse_acl,
    help="The ACL for znodes whose password hashes the backup lacks; may be given several times.",
)
@registry_options(source=False, registers=True)
@click.option("--resume", is_flag=True, help="Go on with topics that an interrupted restore has begun.")
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@click.option("--yes", is_flag=True, help="Do not ask.")
def restore(
    cluster: Cluster,
    source: str,
    coordination: str | None,
    client_configuration: Path | None,
    topics: tuple[str, ...],
    overwrite: bool,
    settings: dict[str, str],
    acl: list[Acl],
    registries: RegistryOptions,
    resume: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Write a backup into an empty or another cluster, after showing what that changes.

    Name the services with --zookeeper, with --bootstrap-server, or with both. Topics must not exist yet. Records get
    new offsets if the first ones were deleted; the committed offsets of groups are changed accordingly. The exit
    status is 3 if the backup is incomplete or a group is refused.
    """
    with report_errors(*_ERRORS), explain_errors(cluster):
        archive = Archive(source)
        archive.open_finished()
        plan = StoredPlan.read(archive, archive.names()).plan
        if unknown := sorted(set(topics) - {topic.name for topic in plan.topics}):
            raise click.ClickException(f"the backup has no topic {', '.join(unknown)}")
        has_brokers = given_options(_BROKER_OPTIONS, or_in_environment=True)
        chosen = [topic for topic in plan.topics if not topics or topic.name in topics] if has_brokers else []
        znodes = SavedZnodes(archive.get(ZNODES)) if coordination is not None and plan.has_znodes else None
        if not chosen and znodes is None:
            raise click.UsageError("nothing to restore: name the services with --zookeeper and --bootstrap-server")
        click.echo(f"Backup of {plan.made}")
        if coordination is not None and znodes is None:
            _print_warnings([f"the backup has no znodes, so nothing is restored at {coordination}"])
        if has_brokers and not chosen:
            _print_warnings(["the backup has no topics, so nothing is restored at the brokers"])
        total = sum(end - first for topic in chosen for first, end in topic.partitions)
        job = None
        missing = [] if znodes is None else znodes.missing(has_acl=bool(acl))
        if chosen:
            target = _client(cluster)
            job = TopicRestore(archive, target, chosen, plan.groups, settings, registries)
            run_with(job.prepare(resume=resume), target)
            with progress("checking", total, is_alone=True) as advance:
                job.check(advance)
            run_with(job.compare_schemas(), target)
            _preview(job)
            missing += [message for topic in job.topics for message in topic.contents.missing] + job.missing

        def write_znodes(title: str, *, dry_run: bool) -> None:
            if znodes is not None and coordination is not None:
                service = Service(coordination, client_configuration)
                clusters = {topic.identity.cluster_id for topic in plan.topics}
                tally, kept = znodes.restore(service, acl, clusters, overwrite=overwrite, dry_run=dry_run)
                click.echo(f"{title}: {tally}")
                if dry_run and kept:
                    paths = printable(", ".join(kept[:_PATHS_SHOWN])) + (", and more" if kept[_PATHS_SHOWN:] else "")
                    click.echo(f"Warning: without --overwrite, these keep their other data or ACL: {paths}", err=True)
                if not dry_run:
                    _print_missing(tally.complaints)
                    missing.extend(tally.complaints)

        write_znodes("  znodes", dry_run=True)
        _print_warnings(znodes.warnings() if znodes else ())
        _print_missing(missing)
        if dry_run:
            raise click.exceptions.Exit(INCOMPLETE if missing else 0)
        if not yes:
            click.confirm("Write this?", abort=True)
        write_znodes("Znodes", dry_run=False)
        refused = []
        if job is not None:
            with progress("restoring", total, is_alone=True) as advance:
                refused = run_with(job.write(advance), target)
            _print_missing(refused)
            groups = len(job.groups) - len(refused)
            click.echo(f"Restored. Topics: {len(job.topics)}; groups with their offsets: {groups}.")
    if missing or refused:
        click.echo("The restore is INCOMPLETE: see what is missing above.")
        raise click.exceptions.Exit(INCOMPLETE)


def _preview(job: TopicRestore) -> None:
    for topic in job.topics:
        name = topic.saved.name
        verb = "go on with" if name in job.existing else "create"
        click.echo(f"  {verb} topic {name}: {topic.new.partitions} partitions, up to {topic.contents.records} records")
    for schema in job.added_schemas:
        click.echo(f"  register {printable(schema)}")
    for group in job.groups:
        click.echo(f"  commit the offsets of group {printable(group.name)}")
    _print_warnings(job.warnings)
