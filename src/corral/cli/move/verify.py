"""``corral move verify``: compares both clusters, with nothing of the copier."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.move.clusters import ALL_TOPICS, report, two_clusters, wait_option
from corral.kafka.copying.client import run_with
from corral.kafka.copying.inventory import describe_absent
from corral.move.verify.run import verify_topics
from corral.move.verify.scope import read_losses, read_scope

if TYPE_CHECKING:
    from corral.kafka.copying.client import CopyClient


@click.command()
@wait_option
@two_clusters
def verify(source: CopyClient, target: CopyClient, patterns: tuple[str, ...], name: str, wait: float) -> None:
    """Read both clusters as a consumer does, and check that the target has every record of the source.

    The exit status is 1 if it lacks any, also if they are only not copied yet, or if the source has deleted records
    before they were copied and that is not accepted.
    """
    given = None if patterns is ALL_TOPICS else patterns
    scope = run_with(read_scope(source, target, name, given), source, target)
    errors = [] if scope.topics else [f"no topic of {source.address} matches"]
    errors += describe_absent(source.address, patterns, scope.topics)
    different = 0
    for verdict in verify_topics(source, target, scope, wait) if scope.topics else ():
        click.echo(verdict.text)
        report(verdict.warnings)
        different += not verdict.is_same
    errors += [f"partitions that are not the same: {different}"] if different else []
    # After the comparison, which does not see what the source has deleted meanwhile.
    losses = run_with(read_losses(source, target, scope, name, given, wait), source, target)
    report(scope.warnings, [*errors, *scope.errors, *losses])
