"""``corral timeline``: rolls topics up by time."""

from __future__ import annotations

import shlex
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from corral.cli.advice import complete_advice
from corral.cli.options import json_option
from corral.cli.output import print_error, print_json, print_rows
from corral.cli.timeline.options import with_data
from corral.cli.timeline.query import query
from corral.cli.timeline.run import check, run
from corral.cli.timeline.serve import serve
from corral.cli.timeline.tables import attach, convert

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.timeline.catalog import Catalog


@click.group()
def timeline() -> None:
    """Roll topics up by time, and answer questions about them.

    A file says which topic, which dimensions and which measures. `run` keeps a datasource for it, in Parquet files, and
    counts each record once.
    """


def _catalog(home: Path) -> Catalog:
    from corral.timeline.catalog import Catalog

    return Catalog(home)


def _moment(milliseconds: int | None) -> str | None:
    if milliseconds is None:
        return None
    return datetime.fromtimestamp(milliseconds / 1000, UTC).strftime("%Y-%m-%d %H:%M")


@timeline.command("list")
@json_option
@with_data
def list_datasources(home: Path, as_json: bool) -> None:
    """List the datasources."""
    catalog = _catalog(home)
    rows = []
    for name in catalog.names():
        segments = catalog.manifest(name).segments
        rows.append(
            (
                name,
                sum(segment.rows for segment in segments),
                sum(segment.size for segment in segments),
                _moment(min((segment.start_ms for segment in segments), default=None)),
                _moment(max((segment.end_ms for segment in segments), default=None)),
            )
        )
    print_rows(("NAME", "ROWS", "BYTES", "FROM", "TO"), rows, as_json=as_json)


@timeline.command()
@click.argument("name", required=False)
@json_option
@with_data
def status(home: Path, name: str | None, as_json: bool) -> None:
    """Show what was read into datasources, and how much of it could be used."""
    from corral.timeline.rollup.missing import describe
    from corral.timeline.rollup.roller import Counts
    from corral.timeline.storage import is_written
    from corral.timeline.tasks.progress import MISSED

    catalog = _catalog(home)
    for each in [name] if name else catalog.names():
        manifest = catalog.manifest(each)
        counts = Counts(**{key: manifest.counters.get(key, 0) for key in Counts._fields})
        offsets = {
            f"{topic}-{partition}": offset
            for topic, partitions in sorted(manifest.offsets.items())
            for partition, offset in sorted(partitions.items())
        }
        rows = sum(segment.rows for segment in manifest.segments)
        is_running = is_written(home / each)
        table = None if manifest.table is None else manifest.table.metadata_location
        missed, warnings = manifest.counters.get(MISSED, 0), describe(manifest.report)
        if as_json:
            print_json(
                {"name": each, "running": is_running, "rows": rows, "files": len(manifest.segments)}
                | counts._asdict()
                | {"offsets": offsets, MISSED: missed, "missingFields": manifest.report.missing, "warnings": warnings}
                | ({} if table is None else {"metadataLocation": table})
            )
            continue
        click.echo(
            f"{each}: {'running' if is_running else 'not running'}, {rows:,} rows in {len(manifest.segments)} files"
        )
        if table is not None:
            click.echo(f"  Iceberg metadata: {table}")
        click.echo(f"  records stored: {counts.processed + counts.processedWithError:,}")
        if counts.processedWithError:
            click.echo(f"  of these, lacking a value that was wrong: {counts.processedWithError:,}")
        if counts.thrownAway:
            click.echo(f"  thrown away, because they are empty, filtered or of another time: {counts.thrownAway:,}")
        if counts.unparseable:
            click.echo(f"  cannot be read: {counts.unparseable:,}")
        if counts.unparseable or counts.processedWithError:
            click.echo(complete_advice(f"  the reasons: corral timeline errors {shlex.quote(each)}"))
        if missed:
            click.echo(f"  deleted by the topic before they were read: {missed:,}")
        for warning in warnings:
            click.echo(complete_advice(f"  warning: {warning}"))
        for place, offset in offsets.items():
            click.echo(f"  {place}: up to offset {offset}")


@timeline.command()
@click.argument("name")
@json_option
@with_data
def errors(home: Path, name: str, as_json: bool) -> None:
    """Show the records that could not be read, and why. The newest are last."""
    from corral.timeline import problems

    for failure in problems.read(home / name, _catalog(home).manifest(name)):
        if as_json:
            print_json(failure._asdict())
        else:
            kept = " (the rest of the record counts)" if failure.is_stored else ""
            click.echo(f"{failure.topic}-{failure.partition} at offset {failure.offset}: {failure.reason}{kept}")
            click.echo(f"    {failure.record!r}")


@timeline.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_data
def delete(home: Path, names: Sequence[str], yes: bool) -> None:
    """Delete datasources. The topics stay."""
    from corral.system.errors import StorageError
    from corral.timeline import datasources

    catalog = _catalog(home)
    for name in names:
        try:
            rows = f"{sum(segment.rows for segment in catalog.manifest(name).segments):,}"
        except StorageError:
            rows = "all its"  # A table that Corral refuses to read can still be deleted.
        if not yes:
            click.confirm(f"Delete {name} with {rows} rows?", abort=True)
        datasources.delete(home, name)
        print_error(f"{name} is deleted")


timeline.add_command(attach)
timeline.add_command(convert)
timeline.add_command(run)
timeline.add_command(query)
timeline.add_command(check)
timeline.add_command(serve)
