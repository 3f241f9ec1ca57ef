"""``corral topic reassign``: move the replicas of topics to other brokers, or change their number."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Final

import click

from corral.cli.messaging.cluster import Cluster, cluster_options, require
from corral.cli.messaging.copying import Sizes, copying_progress
from corral.cli.messaging.throttle import throttled
from corral.cli.options import dry_run_option, json_option
from corral.cli.output import print_rows
from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.replicas import Reassignment, alter_reassignments, list_reassignments
from corral.kafka.controller.redistribution import plan_replicas

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from corral.kafka.admin.cluster import PartitionState
    from corral.kafka.protocol.partitions import TopicPartition

POLL_S: Final = 0.25
POLL_MAX_S: Final = 2.0
"""Long moves are looked at less often, because each look asks all brokers that they concern."""


@click.command()
@click.argument("names", nargs=-1, metavar="[TOPIC…]")
@click.option("--all", "wants_all", is_flag=True, help="All topics, also those of the brokers themselves.")
@click.option("--brokers", metavar="ID,…", help="Only these brokers may have replicas.  [default: all that run]")
@click.option("-r", "--replication-factor", "copies", type=click.IntRange(1), help="Copies of each partition.")
@click.option(
    "--throttle",
    type=click.IntRange(1),
    metavar="BYTES",
    help="The bytes per second that each broker may send and receive for the move.",
)
@click.option("--no-wait", is_flag=True, help="Do not wait until the new replicas have all records.")
@click.option("--cancel", is_flag=True, help="Go back to the replicas from before a reassignment that is under way.")
@click.option("--watch", is_flag=True, help="Move nothing more. Show how far the moves are that are under way.")
@json_option
@dry_run_option
@cluster_options
def reassign(
    cluster: Cluster,
    names: tuple[str, ...],
    wants_all: bool,
    brokers: str | None,
    copies: int | None,
    throttle: int | None,
    no_wait: bool,
    cancel: bool,
    watch: bool,
    as_json: bool,
    dry_run: bool,
) -> None:
    """Move the replicas of topics to other brokers, or change their number.

    Replicas stay where they are if they may. The old ones are removed once the new ones have all records, so clients
    do not notice. Ctrl-C ends the waiting and the --throttle, not the move.
    """
    if throttle is not None and no_wait:
        raise click.UsageError("--throttle ends with the command, so it needs to wait")
    if wants_all == bool(names):
        raise click.UsageError("name topics, or use --all")
    chosen = cluster.partition_states(names)
    if cancel:
        _cancel(cluster, chosen, as_json=as_json, dry_run=dry_run)
        return
    if watch:
        _watch(cluster, chosen, throttle)
        return
    state = cluster.run(describe_cluster, with_topics=False)
    allowed = _parse_brokers(brokers, state.brokers)
    if copies is not None and copies > len(allowed):
        raise click.ClickException(f"{copies} copies need {copies} brokers; there are {len(allowed)}")
    plan = plan_replicas(chosen, allowed, state.racks, copies)
    changed = [each for each in chosen if plan[each.topic_partition] != each.replicas]
    rows = [(*each.topic_partition, each.replicas, plan[each.topic_partition]) for each in changed]
    if rows or as_json:
        print_rows(("TOPIC", "PARTITION", "REPLICAS", "WOULD BE" if dry_run else "NEW"), rows, as_json=as_json)
    if not rows:
        click.echo("Nothing to move.", err=True)
    fewer = sum(len(new) < len(old) for _, _, old, new in rows)
    if fewer and copies is None:
        click.echo(
            f"{fewer} of them get fewer copies than before, because only {len(allowed)} brokers may"
            " have them. If min.insync.replicas is as high as the copies, the next loss of a broker stops writes.",
            err=True,
        )
    if dry_run or not rows:
        return
    new_replicas = {each.topic_partition: plan[each.topic_partition] for each in changed}
    moves = {}
    for partition in changed:
        adding = [broker for broker in new_replicas[partition.topic_partition] if broker not in partition.replicas]
        moves[partition.topic_partition] = Reassignment([*adding, *partition.replicas], adding)
    with _limit(cluster, throttle, moves):
        require(cluster.run(alter_reassignments, new_replicas), "reassign", "is being moved")
        if not no_wait:
            _wait(cluster, moves, has_limit=throttle is not None)


def _parse_brokers(given: str | None, running: Collection[int]) -> list[int]:
    if given is None:
        return sorted(running)
    try:
        wanted = sorted({int(each) for each in given.split(",")})
    except ValueError as error:
        raise click.BadParameter(f"{given!r} is not a list of numbers", param_hint="--brokers") from error
    if missing := set(wanted).difference(running):
        known = ", ".join(map(str, sorted(running)))
        raise click.ClickException(f"broker {min(missing)} does not run; those that do: {known}")
    return wanted


def _limit(
    cluster: Cluster, throttle: int | None, moves: Mapping[TopicPartition, Reassignment]
) -> AbstractContextManager[None]:
    return nullcontext() if throttle is None else throttled(cluster, throttle, moves)


def _wait(cluster: Cluster, moves: Mapping[TopicPartition, Reassignment], *, has_limit: bool) -> None:
    """Show progress until no partition is moved any more."""
    sizes = Sizes(cluster, moves)
    pause_s = POLL_S
    try:
        with copying_progress(len(moves)) as show:
            while left := moves.keys() & cluster.run(list_reassignments).keys():
                show(len(left), sizes.read(left))
                time.sleep(pause_s)
                pause_s = min(pause_s * 1.2, POLL_MAX_S)
    except KeyboardInterrupt:
        ended = "The waiting and the --throttle have" if has_limit else "The waiting has"
        click.echo(f"{ended} ended. The replicas go on moving: --watch shows it, --cancel takes them back.", err=True)
        raise
    click.echo("Done. Let the new replicas lead where they should: corral topic elect", err=True)


def _in_progress(cluster: Cluster, chosen: list[PartitionState]) -> dict[TopicPartition, Reassignment]:
    moves = cluster.run(list_reassignments)
    return {each.topic_partition: moves[each.topic_partition] for each in chosen if each.topic_partition in moves}


def _watch(cluster: Cluster, chosen: list[PartitionState], throttle: int | None) -> None:
    """Wait for the moves that are in progress, also those of other programs."""
    moves = _in_progress(cluster, chosen)
    if not moves:
        click.echo("No replica is being moved.", err=True)
        return
    with _limit(cluster, throttle, moves):
        _wait(cluster, moves, has_limit=throttle is not None)


def _cancel(cluster: Cluster, chosen: list[PartitionState], *, as_json: bool, dry_run: bool) -> None:
    moves = _in_progress(cluster, chosen)
    rows = [(*partition, move.replicas, move.original) for partition, move in moves.items()]
    if rows or as_json:
        print_rows(("TOPIC", "PARTITION", "REPLICAS", "WOULD BE" if dry_run else "NEW"), rows, as_json=as_json)
    else:
        click.echo("No replica is being moved.", err=True)
    if not dry_run:
        require(cluster.run(alter_reassignments, dict.fromkeys(moves)), "cancel the reassignment of", "cancelled")
