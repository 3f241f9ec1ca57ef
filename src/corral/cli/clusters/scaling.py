"""``corral cluster balance``, ``drain``, ``add-broker`` and ``remove-broker``."""

from __future__ import annotations

import functools
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.advice import complete_advice
from corral.cli.clusters.options import remote_options
from corral.cli.combinations import Rule, enforce, given_options
from corral.cli.confirmation import confirm, yes_option
from corral.cli.messaging.cluster import Cluster, cluster_options
from corral.cli.messaging.copying import Limits, carry_out_in_turn
from corral.cli.messaging.reassign import parse_ids, take_back
from corral.cli.options import dry_run_option, existing_file, json_option
from corral.cli.output import TERMINAL, print_rows, report_errors
from corral.cli.servers.server_options import wait_option
from corral.kafka.admin.executor import MOVES_PER_BROKER, THROTTLED_RATE
from corral.kafka.admin.membership import await_broker, cordon, refuse_voters, uncordon, unregister_broker, used_ids
from corral.kafka.admin.moves import elect_preferred, end_automatic_plan, moves_from
from corral.kafka.admin.rebalancing import plan_balance, plan_drain
from corral.kafka.admin.replicas import list_reassignments
from corral.ops.cluster.broker_list import BrokerList
from corral.ops.cluster.control import EARLIER_LIMIT_S, control, report, start_all
from corral.ops.reporter import counted
from corral.system.settings.errors import ConfigError
from corral.system.settings.values import LONG_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.kafka.admin.rebalancing import Proposal
    from corral.ops.cluster.members import Remote

_MOVES_SHOWN: Final = 20
_JOIN_S: Final = 30.0
_DRAIN_ROUNDS: Final = 5
"""A topic can be placed on a broker between the plan and the cordon, or on one that knows no cordon."""

_id_option = click.option(
    "--id",
    "ids",
    required=True,
    multiple=True,
    metavar="ID,…",
    callback=lambda _, __, given: parse_ids(",".join(given), "--id"),
    help="The brokers.",
)


def _plan_options(command: Callable[..., None]) -> Callable[..., None]:
    """The command gets ``limits``, ``dry_run``, ``as_json`` and ``yes``."""

    @click.option(
        "--throttle",
        type=click.IntRange(1, LONG_MAX),
        default=THROTTLED_RATE,
        show_default=True,
        metavar="BYTES",
        help="The bytes per second that each broker may send and receive for the moves. The default raises no rate.",
    )
    @click.option("--no-throttle", is_flag=True, help="Set no throttle.")
    @click.option(
        "--moves-per-broker",
        type=click.IntRange(1),
        default=MOVES_PER_BROKER,
        show_default=True,
        metavar="N",
        help="How many partitions each broker may send or receive at a time.",
    )
    @dry_run_option
    @json_option
    @yes_option
    @functools.wraps(command)
    def limited(throttle: int, no_throttle: bool, moves_per_broker: int, **others: Any) -> None:
        enforce(
            Rule("--no-throttle", excludes="--throttle"),
            Rule("--cancel", excludes="--throttle --no-throttle --moves-per-broker"),
        )
        keeps_lower = not given_options("--throttle", or_in_environment=True)
        command(limits=Limits(None if no_throttle else throttle, moves_per_broker, keeps_lower), **others)

    return limited


def _target_options(*, is_required: bool = False) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """A cluster by its files or its addresses. The command gets ``cluster``, and ``listed`` if there are files."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @click.argument("target", type=click.Path(exists=True, path_type=Path), required=is_required)
        @remote_options
        @cluster_options
        @functools.wraps(command)
        def connected(target: Path | None, remote: Remote, cluster: Cluster, **others: Any) -> None:
            enforce(
                Rule("--bootstrap-server", excludes="TARGET"),
                Rule("--remote-command --ssh-command", needs="TARGET"),
            )
            with report_errors(ConfigError, OSError):
                listed = None if target is None else BrokerList(target, remote)
                if listed is not None:
                    cluster.properties = listed.access(
                        cluster.properties if given_options("--command-config -X") else None
                    )
            command(cluster, listed, **others)

        return connected

    return decorate


@click.command()
@click.option("--cancel", is_flag=True, help="Take all unfinished moves back, and remove their throttle.")
@_plan_options
@_target_options()
def balance(
    cluster: Cluster, _: BrokerList | None, cancel: bool, limits: Limits, dry_run: bool, as_json: bool, yes: bool
) -> None:
    """Spread replicas over racks, and bytes and leaders over brokers, with few moves.

    The command shows its plan and its progress. Ctrl-C lets the running moves end. The same command continues.
    """
    if cancel:
        if not dry_run:
            cluster.run(end_automatic_plan)
        take_back(cluster, cluster.run(list_reassignments), as_json=as_json, dry_run=dry_run)
        return
    proposal = cluster.run(plan_balance)
    _print_plan(proposal, limits, as_json=as_json, is_whole=dry_run)
    if dry_run:
        return
    confirm("Move?", tuple, yes=yes or not proposal.changes)
    carry_out_in_turn(cluster, proposal, limits)
    elected = cluster.run(elect_preferred)
    cluster.notify(f"Done. {counted(elected, 'partition')} got the preferred leader." if elected else "Done.")


@click.command()
@_id_option
@click.option("--cancel", is_flag=True, help="Take the unfinished moves back, and let the brokers get replicas again.")
@_plan_options
@_target_options()
def drain(
    cluster: Cluster,
    _: BrokerList | None,
    ids: list[int],
    cancel: bool,
    limits: Limits,
    dry_run: bool,
    as_json: bool,
    yes: bool,
) -> None:
    """Move all replicas away from brokers, and give them no new ones.

    The brokers may be stopped or lost. The exit status is 0 when they are empty. Ctrl-C lets the running moves end.
    The same command continues.
    """
    if cancel:
        take_back(cluster, cluster.run(moves_from, ids), as_json=as_json, dry_run=dry_run)
        if not dry_run:
            cluster.run(uncordon, ids)
            cluster.notify(f"New replicas may be placed on {_named(ids)} again.")
        return
    proposal = cluster.run(plan_drain, ids)
    _print_plan(proposal, limits, as_json=as_json, is_whole=dry_run)
    if not dry_run:
        confirm(f"Drain {_named(ids)}?", tuple, yes=yes)
        _drain(cluster, ids, proposal, limits)


def _drain(cluster: Cluster, ids: list[int], proposal: Proposal, limits: Limits) -> None:
    for warning in cluster.run(cordon, ids):
        cluster.notify(warning)
    for _ in range(_DRAIN_ROUNDS):
        carry_out_in_turn(cluster, proposal, limits)
        cluster.run(elect_preferred, proposal.moves)
        proposal = cluster.run(plan_drain, ids)
        if not proposal.moves:
            cluster.notify(f"No replica is left on {_named(ids)}.")
            return
    raise click.ClickException(f"new replicas keep being placed on {_named(ids)}: repeat the command")


@click.command("remove-broker")
@_id_option
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0),
    default=120.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait until a drained broker has stopped.",
)
@_plan_options
@_target_options()
def remove_broker(
    cluster: Cluster,
    listed: BrokerList | None,
    ids: list[int],
    wait_s: float,
    limits: Limits,
    dry_run: bool,
    as_json: bool,
    yes: bool,
) -> None:
    """Drain brokers, stop them, and take them out of the cluster and of TARGET.

    Without a TARGET, the command waits for you to stop them. It refuses a voter, and a stopped broker with the last
    copy of a partition. It deletes no files, and can be repeated.
    """
    cluster.run(refuse_voters, ids)
    proposal = cluster.run(plan_drain, ids)
    _print_plan(proposal, limits, as_json=as_json, is_whole=dry_run)
    if dry_run:
        return
    confirm(f"Remove {_named(ids)}?", tuple, yes=yes)
    _drain(cluster, ids, proposal, limits)
    for broker in ids:
        member = None if listed is None else listed.members.get(broker)
        if member is not None:
            # A lost host cannot confirm the stop. The cluster does.
            reporter = TERMINAL._replace(info=cluster.notify)
            report(reporter, member, control(reporter, member, "stop", max(wait_s, EARLIER_LIMIT_S)).lines)
        elif broker in proposal.survey.state.brokers:
            cluster.notify(f"Stop broker {broker} now. Waiting for at most {wait_s:g} s.")
        cluster.run(unregister_broker, broker, wait_s)
        with report_errors(OSError):
            files = "" if listed is None or member is None else f" Its files stay in {listed.remove(broker)}."
        cluster.notify(f"Broker {broker} is not in the cluster any more.{files}")


@click.command("add-broker")
@click.option("--on", "host", metavar="HOST", help="The machine for the broker, if TARGET is a list of hosts.")
@click.option(
    "--port", type=click.IntRange(1, 65000), help="Its port.  [default: a free one; with --on, as on the other hosts]"
)
@click.option("--rack", help="Its broker.rack. Needed if the other brokers have one.")
@click.option("--key-store", type=existing_file, help="With --on and TLS: the PEM key and certificate of a new host.")
@wait_option
@_target_options(is_required=True)
def add_broker(
    cluster: Cluster,
    listed: BrokerList,
    host: str | None,
    port: int | None,
    rack: str | None,
    key_store: Path | None,
    wait_s: float | None,
) -> None:
    """Add a broker with the settings of the others to a running cluster, and start it.

    Among Kafka 4 nodes it is a broker without a vote.
    """
    enforce(Rule("--key-store", needs="--on"))
    target = click.get_current_context().params["target"]
    if target.is_dir() != (host is None):
        raise click.UsageError("--on is needed for a list of hosts, and does not apply to a directory")
    if host is not None and (len(host.replace(",", " ").split()) != 1 or host.startswith("-")):
        raise click.BadParameter(f"{host!r} is not one host", param_hint="--on")
    used = cluster.run(used_ids)
    with report_errors(ConfigError, OSError):
        broker = listed.next_id(used)
        member = (
            listed.add_here(broker, port, rack) if host is None else listed.add_on(host, broker, port, rack, key_store)
        )
    name = shlex.quote(str(target))
    is_started = start_all(TERMINAL, [member], wait_s)
    problem = cluster.run(await_broker, broker, _JOIN_S) if is_started else None
    if problem is not None:
        cluster.notify(f"Broker {broker} cannot be reached, so it is stopped before new topics use it: {problem}")
        report(TERMINAL, member, control(TERMINAL, member, "stop", wait_s).lines)
    if not is_started or problem is not None:
        cluster.notify(f"Broker {broker} is in {name}. Correct its file, and then: corral cluster start {name}")
        sys.exit(1)
    click.echo(complete_advice(f"Broker {broker} has joined. Give it replicas: corral cluster balance {name}"))


def _named(ids: list[int]) -> str:
    return f"broker{'s' if len(ids) > 1 else ''} {', '.join(map(str, ids))}"


def _print_plan(proposal: Proposal, limits: Limits, *, as_json: bool, is_whole: bool) -> None:
    from rich.filesize import decimal

    moves = proposal.moves
    rows = [
        (*key, proposal.survey.original(key), move.target, proposal.bytes_to_copy(key)) for key, move in moves.items()
    ]
    shown = rows if is_whole or as_json else rows[:_MOVES_SHOWN]
    if rows:
        print_rows(("TOPIC", "PARTITION", "REPLICAS", "NEW", "BYTES"), shown, as_json=as_json)
    if not as_json:
        if rows:
            click.echo(f"… and {len(rows) - len(shown)} more; --dry-run lists all\n" if shown != rows else "")
        racks = proposal.survey.state.racks
        loads = [
            (
                broker,
                racks.get(broker),
                f"{decimal(old.bytes)} -> {decimal(new.bytes)}",
                f"{old.replicas} -> {new.replicas}",
                f"{old.leaders} -> {new.leaders}",
            )
            for broker, (old, new) in proposal.loads().items()
        ]
        print_rows(("BROKER", "RACK", "BYTES", "REPLICAS", "LEADS"), loads, as_json=False)
    copies, size = sum(len(move.adding) for move in moves.values()), sum(map(proposal.bytes_to_copy, moves))
    summary = f"To copy: {counted(copies, 'replica')} with {decimal(size)}." if moves else "Nothing to move."
    if copies:
        rate = "without a throttle" if limits.rate is None else f"at up to {decimal(limits.rate)}/s"
        summary += f" Each broker copies at most {counted(limits.moves, 'partition')} at a time, {rate}."
    click.echo(complete_advice("\n".join([summary, *proposal.warnings])), err=True)


COMMANDS: Final = (add_broker, balance, drain, remove_broker)
