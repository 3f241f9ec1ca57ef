"""``corral quota``: the quotas of users, client ids and IP addresses (KIP-546)."""

from __future__ import annotations

import functools
import math
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.confirmation import confirm_deletion, yes_option
from corral.cli.messaging.cluster import Cluster, cluster_options, require
from corral.cli.messaging.config import parse_changes, set_options
from corral.cli.options import dry_run_option, json_option
from corral.cli.output import print_rows
from corral.kafka.admin.quotas import QuotaEntity, alter_quotas, describe_quotas
from corral.kafka.admin.results import Results

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_TYPES: Final = ("user", "client-id", "ip")
_DEFAULT: Final = "<default>"


def _entity_options(command: Callable[..., Any]) -> Callable[..., Any]:
    @click.option("--user", metavar="NAME", help="A user, without `User:`.")
    @click.option("--client-id", metavar="ID", help="A client id; with a user, that of this user.")
    @click.option("--ip", metavar="ADDRESS", help="An IP address.")
    @click.option(
        "--default",
        "defaults",
        type=click.Choice(_TYPES),
        multiple=True,
        help="Every user, client id or address that has no quota of its own.",
    )
    @cluster_options
    @functools.wraps(command)
    def with_entity(
        user: str | None, client_id: str | None, ip: str | None, defaults: tuple[str, ...], **others: Any
    ) -> None:
        names = {kind: name for kind, name in zip(_TYPES, (user, client_id, ip), strict=True) if name is not None}
        if both := names.keys() & set(defaults):
            raise click.UsageError(f"--{min(both)} cannot be combined with --default {min(both)}")
        command(entity=tuple(sorted({**names, **dict.fromkeys(defaults)}.items())), **others)

    return with_entity


@click.group()
def quota() -> None:
    """Limit the rates of clients, on any cluster that speaks Kafka's protocol.

    Users and client ids have producer_byte_rate and consumer_byte_rate (bytes per second on each broker),
    request_percentage and controller_mutation_rate. Addresses have connection_creation_rate.
    """


@quota.command("list")
@json_option
@_entity_options
def list_quotas(cluster: Cluster, entity: QuotaEntity, as_json: bool) -> None:
    """List all quotas, or those of a user, client id or address."""
    rows = [
        (*(_name(owner, kind) for kind in _TYPES), name, _number(value))
        for owner, limits in sorted(cluster.run(describe_quotas).items(), key=lambda item: _title(item[0]))
        if set(entity) <= set(owner)
        for name, value in sorted(limits.items())
    ]
    print_rows(("USER", "CLIENT ID", "IP", "QUOTA", "VALUE"), rows, as_json=as_json)


@quota.command()
@set_options
@dry_run_option
@_entity_options
def alter(
    cluster: Cluster, entity: QuotaEntity, given: tuple[str, ...], removed: tuple[str, ...], dry_run: bool
) -> None:
    """Set or remove quotas, such as --user alice --set producer_byte_rate=1048576."""
    changes = {name: _parse_number(name, text) for name, text in parse_changes(given, removed).items()}
    if not changes:
        raise click.UsageError("nothing to change: use --set or --unset")
    _change(cluster, _required(entity), changes, dry_run=dry_run)
    click.echo(f"{_title(entity)}: {', '.join(changes)} {'would be changed' if dry_run else 'changed'}")


@quota.command()
@dry_run_option
@yes_option
@_entity_options
def delete(cluster: Cluster, entity: QuotaEntity, dry_run: bool, yes: bool) -> None:
    """Delete all quotas of a user, client id or address."""
    limits = cluster.run(describe_quotas).get(_required(entity))
    if not limits:
        raise click.ClickException(f"{_title(entity)} has no quota; see `corral quota list`")
    preview = [f"{_title(entity)}: {name}={_number(value)} would be deleted" for name, value in sorted(limits.items())]
    confirm_deletion(lambda: preview, dry_run=dry_run, yes=yes)
    _change(cluster, entity, dict.fromkeys(limits), dry_run=False)
    click.echo(f"{_title(entity)}: quotas deleted")


def _change(cluster: Cluster, entity: QuotaEntity, changes: Mapping[str, float | None], *, dry_run: bool) -> None:
    _, errors = cluster.run(alter_quotas, {entity: changes}, validate_only=dry_run).split()
    require(Results[str, None]({_title(owner): error for owner, error in errors.items()}), "change the quotas of")


def _required(entity: QuotaEntity) -> QuotaEntity:
    if not entity:
        raise click.UsageError("say whose quota it is: --user, --client-id, --ip or --default")
    return entity


def _parse_number(name: str, text: str | None) -> float | None:
    if text is None:
        return None
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not math.isfinite(number):
        raise click.BadParameter(f"{name} must be a number without a unit, not {text!r}", param_hint="--set")
    return number


def _number(value: float) -> float:
    return int(value) if value.is_integer() else value


def _name(entity: QuotaEntity, kind: str) -> str | None:
    return next((_DEFAULT if name is None else name for other, name in entity if other == kind), None)


def _title(entity: QuotaEntity) -> str:
    return ", ".join(f"{kind} {_name(entity, kind)}" for kind in _TYPES if kind in dict(entity))
