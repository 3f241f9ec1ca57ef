"""``corral move verify``: compares both clusters, with nothing of the copier."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.move.clusters import ALL_TOPICS, report, two_clusters, wait_option
from corral.move.errors import MoveError
from corral.move.inventory import describe_absent
from corral.move.verify.run import verify_topics
from corral.move.verify.scope import read_scope

if TYPE_CHECKING:
    from corral.kafka.client.properties import ClientProperties


@click.command()
@wait_option
@two_clusters
def verify(
    source: ClientProperties, target: ClientProperties, patterns: tuple[str, ...], name: str, wait: float
) -> None:
    """Read both clusters as a consumer does, and check that the target has every record of the source.

    The exit status is 1 if it lacks any, also if they are only not copied yet, or if `run` has found a loss that
    is not accepted.
    """
    topics, warnings, losses, outrun = read_scope(source, target, name, None if patterns is ALL_TOPICS else patterns)
    if not topics:
        raise MoveError(f"no topic of {source.bootstrap_servers} matches")
    different = 0
    for verdict in verify_topics(source, target, topics, wait, outrun):
        click.echo(verdict.text)
        report(verdict.warnings)
        different += not verdict.is_same
    errors = [f"partitions that are not the same: {different}"] if different else []
    report(warnings, [*describe_absent(source, patterns, topics), *errors, *losses])
