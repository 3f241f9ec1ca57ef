"""``corral move promote``: lets producers write to topics that were copied with their offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.move.clusters import two_clusters
from corral.move.endpoints import MoveError
from corral.move.promotion import promote_topics

if TYPE_CHECKING:
    from corral.move.endpoints import Endpoint

__all__ = ["promote"]


@click.command()
@click.option(
    "--force", is_flag=True, help="Although records are missing, for example because the old cluster is lost."
)
@two_clusters
def promote(source: Endpoint, target: Endpoint, patterns: tuple[str, ...], name: str, force: bool) -> None:
    """Let producers write to topics that `run --keep-offsets` has copied.

    Stop the producers at the old cluster first.
    """
    promoted = promote_topics(source, target, name, patterns, force=force)
    if not promoted:
        raise MoveError(f"{target.address} has no such topic that keeps offsets")
    for topic in promoted:
        click.echo(f"{topic}: producers can write to {target.address}")
