"""``corral timeline convert`` and ``attach``: datasources as Iceberg tables."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from corral.cli.timeline.options import table_options, with_data

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.timeline.iceberg.link import Link


@click.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@with_data
@table_options
def convert(home: Path, names: Sequence[str], link: Link | None) -> None:
    """Turn datasources into Apache Iceberg tables, with their offsets.

    Stop their tasks first. If the command is interrupted, run it again.
    """
    from corral.timeline import datasources
    from corral.timeline.catalog import Catalog
    from corral.timeline.iceberg.link import Link, require_pyiceberg

    require_pyiceberg()
    from corral.timeline.iceberg.convert import convert as convert_folder

    for name in names:
        if Catalog(home).manifest(name).table is not None:
            datasources.check_link(home / name, link)
            click.echo(f"{name} is an Iceberg table already")
            continue
        rows = sum(segment.rows for segment in convert_folder(home / name, link or Link()).segments)
        click.echo(
            f"{name} is an Iceberg table with {rows:,} rows. You can delete *.parquet and *.segment in {home / name}"
        )


@click.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@with_data
@table_options
def attach(home: Path, names: Sequence[str], link: Link | None) -> None:
    """Let this machine query datasources that others write to an Iceberg catalog."""
    from corral.timeline import datasources
    from corral.timeline.iceberg.link import Link, require_pyiceberg
    from corral.timeline.storage import checked_name

    require_pyiceberg()
    from corral.timeline.iceberg.table import IcebergTable

    for name in names:
        directory = home / checked_name(name)
        IcebergTable(directory, link or Link()).attach()
        datasources.check_link(directory, link or Link())
        click.echo(f"{name} is attached")
