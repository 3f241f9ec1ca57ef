"""``corral topic elect``: let the preferred replicas lead, or any that is left."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.confirmation import confirm, yes_option
from corral.cli.messaging.cluster import Cluster, cluster_options, require
from corral.cli.options import dry_run_option, json_option
from corral.cli.output import print_rows
from corral.kafka.admin.replicas import elect_leaders, new_leaders

if TYPE_CHECKING:
    from corral.kafka.admin.cluster import PartitionState


@click.command()
@click.argument("names", nargs=-1, metavar="[TOPIC…]")
@click.option("--unclean", is_flag=True, help="Let partitions without a leader go on with what is left of them.")
@json_option
@dry_run_option
@yes_option
@cluster_options
def elect(cluster: Cluster, names: tuple[str, ...], unclean: bool, as_json: bool, dry_run: bool, yes: bool) -> None:
    """Let the first replica of each partition lead it again, after a broker has come back.

    Without a TOPIC these are all topics. With --unclean, a partition that has lost all complete replicas is led by the
    one with the newest records that is left. Acknowledged records that it lacks are then lost: a complete replica that
    comes back later only sets them aside.
    """
    chosen = [
        each
        for each in cluster.partition_states(names)
        if (each.leader is None if unclean else _is_led_by_another(each))
    ]
    if not chosen and not as_json:
        click.echo("Every partition has a leader." if unclean else "All preferred replicas lead.", err=True)
    if not chosen:
        return
    if dry_run:
        rows = [(*each.topic_partition, each.leader, None if unclean else each.replicas[0]) for each in chosen]
        print_rows(("TOPIC", "PARTITION", "LEADER", "WOULD BE"), rows, as_json=as_json)
        return
    if unclean:
        confirm(
            "These may lose acknowledged records. Go on?",
            lambda: (str(each.topic_partition) for each in chosen),
            yes=yes,
        )
    results = cluster.run(elect_leaders, [each.topic_partition for each in chosen], unclean=unclean)
    elected = results.split()[0]
    leaders = cluster.run(
        new_leaders, {each.topic_partition: each.leader for each in chosen if each.topic_partition in elected}
    )
    rows = [(*each.topic_partition, each.leader, leaders.get(each.topic_partition, each.leader)) for each in chosen]
    print_rows(("TOPIC", "PARTITION", "LEADER", "NOW"), rows, as_json=as_json)
    require(results, "elect a leader of")


def _is_led_by_another(state: PartitionState) -> bool:
    """Whether the preferred replica could lead, but does not."""
    return bool(state.replicas) and state.leader != state.replicas[0] and state.replicas[0] in state.in_sync
