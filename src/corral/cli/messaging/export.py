"""``corral export``: write the topics and users of a cluster as files for ``corral apply``."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.messaging.cluster import Cluster, cluster_options
from corral.cli.options import any_file
from corral.cli.output import INCOMPLETE, print_error, printable, report_storage_errors, write_line
from corral.ops.declarations.export import export_cluster
from corral.system.disk.filesystem import replace_file

if TYPE_CHECKING:
    from pathlib import Path


@click.command()
@click.option("-o", "--output", type=any_file, help="Write this file, not the standard output.")
@click.option("--strimzi-cluster", metavar="NAME", help="Add the label strimzi.io/cluster.")
@cluster_options
def export(cluster: Cluster, output: Path | None, strimzi_cluster: str | None) -> None:
    """Print topics, users, ACLs and quotas as KafkaTopic and KafkaUser resources of Strimzi, without passwords.

    It names what these kinds cannot express. The exit status is 3 if this user may not read everything.
    """
    found = cluster.run(export_cluster, strimzi_cluster)
    text = found.as_yaml()
    if output is not None and str(output) != "-":
        with report_storage_errors():
            if output.exists() and not output.is_file():
                # A pipe or a device cannot be replaced.
                output.write_text(text)
            else:
                replace_file(output.resolve(), text.encode())
    elif text:
        write_line(text.removesuffix("\n"))
    notes = found.notes if found.documents or found.errors else [*found.notes, "the cluster has no topics and no users"]
    for level, lines in (("Note", notes), ("Error", found.errors)):
        for line in lines:
            print_error(f"{level}: {printable(line)}")
    if found.errors:
        raise click.exceptions.Exit(INCOMPLETE)
