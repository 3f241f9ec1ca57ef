"""``corral transaction``: open transactions, and the end of those that hang (KIP-664)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from corral.cli.confirmation import confirm, yes_option
from corral.cli.messaging.cluster import Cluster, cluster_options, require
from corral.cli.options import dry_run_option, json_option
from corral.cli.output import print_rows
from corral.kafka.admin.transactions import DescribedTransaction, describe_open, end_transaction, open_transactions

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from corral.kafka.protocol.partitions import TopicPartition

_COLUMNS: Final = (
    "TOPIC",
    "PARTITION",
    "START OFFSET",
    "PRODUCER ID",
    "EPOCH",
    "TRANSACTIONAL ID",
    "COORDINATOR STATE",
    "HANGS",
)


@click.group()
def transaction() -> None:
    """Find the transactions at which read_committed consumers wait, and end those that hang."""


@transaction.command("list")
@click.argument("names", nargs=-1, metavar="[TOPIC…]")
@json_option
@cluster_options
def list_transactions(cluster: Cluster, names: tuple[str, ...], as_json: bool) -> None:
    """List the open transactions of some topics, or of all.

    A transaction hangs if its coordinator is not going to end it. COORDINATOR STATE is that of the producer's newest
    transaction, which need not be the hanging one.
    """
    found = _describe(cluster, [each.topic_partition for each in cluster.partition_states(names)])
    rows = [
        (*each.partition, each.start_offset, each.producer_id, each.producer_epoch, name, state, hangs)
        for each, name, state, hangs in found
    ]
    print_rows(_COLUMNS, rows, as_json=as_json)


def _names_a_transaction(command: Callable[..., None]) -> Callable[..., None]:
    for decorate in (
        cluster_options,
        yes_option,
        dry_run_option,
        click.option(
            "--start-offset",
            type=click.IntRange(0),
            required=True,
            help="The offset of the transaction's first record.",
        ),
        click.option("--partition", "-p", type=click.IntRange(0), required=True, help="The number of the partition."),
        click.argument("topic"),
    ):
        command = decorate(command)
    return command


@transaction.command()
@_names_a_transaction
def abort(cluster: Cluster, topic: str, partition: int, start_offset: int, dry_run: bool, yes: bool) -> None:
    """Abort a hanging transaction in one partition. read_committed consumers then skip its records."""
    _end(cluster, topic, partition, start_offset, commits=False, dry_run=dry_run, yes=yes)


@transaction.command()
@_names_a_transaction
def commit(cluster: Cluster, topic: str, partition: int, start_offset: int, dry_run: bool, yes: bool) -> None:
    """Commit a hanging transaction in one partition. Do that only if you know that its producer has committed it."""
    _end(cluster, topic, partition, start_offset, commits=True, dry_run=dry_run, yes=yes)


def _describe(cluster: Cluster, partitions: Collection[TopicPartition]) -> list[DescribedTransaction]:
    found = require(cluster.run(open_transactions, partitions), "read the producers of")
    return cluster.run(describe_open, sorted(each for of_partition in found.values() for each in of_partition))


def _end(
    cluster: Cluster, topic: str, index: int, start_offset: int, *, commits: bool, dry_run: bool, yes: bool
) -> None:
    def find() -> DescribedTransaction:
        found = _describe(cluster, cluster.partitions_of(topic, [index]))
        chosen = next((each for each in found if each.transaction.start_offset == start_offset), None)
        if chosen is None:
            others = ", ".join(str(each.transaction.start_offset) for each in found)
            raise click.ClickException(
                f"no open transaction of {topic}-{index} begins at offset {start_offset}"
                + (f"; the start offsets are {others}" if others else "")
            )
        if chosen.hangs is None:
            raise click.ClickException(
                f"it is not known whether the transaction at offset {start_offset} of {topic}-{index} hangs: ACLs may"
                " hide its producer. Give this user DESCRIBE on all transactional ids"
            )
        if not chosen.hangs:
            raise click.ClickException(
                f"the transaction at offset {start_offset} of {topic}-{index} does not hang: its producer or its"
                " timeout is going to end it in all its partitions"
            )
        return chosen

    name = f"the transaction of producer {find().transaction.producer_id} at offset {start_offset} of {topic}-{index}"
    result = "committed" if commits else "aborted"
    if dry_run:
        click.echo(f"{name}: would be {result}")
        return
    confirm("This cannot be undone. Go on?", lambda: [f"{name}: will be {result}"], yes=yes)
    # The transaction may have ended while the question was open.
    cluster.run(end_transaction, find().transaction, commits=commits)
    click.echo(f"{name}: {result}")
