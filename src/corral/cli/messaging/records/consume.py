"""``corral topic consume``: print the records of a topic."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Final

import click

from corral.cli.combinations import Rule, enforce
from corral.cli.csv_output import spreadsheet_option
from corral.cli.messaging.cluster import Cluster, cluster_options, explain_errors, refuse_replaced_setting
from corral.cli.messaging.positions import Position, PositionType, find_offsets
from corral.cli.messaging.records.habits import TopicCommand
from corral.cli.messaging.records.output_formats import (
    BinaryFormatter,
    CsvFormatter,
    Formatter,
    OutputError,
    json_formatter,
    template_formatter,
)
from corral.cli.messaging.records.schema_options import Decoders, SchemaOptions, schema_options
from corral.cli.messaging.records.templates import PLACEHOLDERS
from corral.cli.options import split_names
from corral.cli.output import printable
from corral.cli.progress import progress
from corral.cli.vocabulary import TermOption
from corral.ops.errors import OpsError
from corral.ops.records.counting import find_last_records
from corral.ops.records.reading import WAIT_S, Reading
from corral.ops.reporter import counted
from corral.schemas.kinds import SchemaError
from corral.system.documents import LimitError

if TYPE_CHECKING:
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record

_BINARY: Final = {"avro": "Avro", "protobuf": "Protobuf"}
_RULES: Final = (
    Rule("--json --csv --format", excludes="--json --csv --format --key-separator --delimiter"),
    Rule("-e --until", excludes="--follow"),
    Rule("-Z", excludes="--null"),
)


@click.command(cls=TopicCommand, context_settings={"allow_extra_args": True})
@click.argument("name", metavar="TOPIC")
@click.option(
    "--from",
    "position",
    cls=TermOption,
    aliases=("-o", "--offset"),
    type=PositionType("-"),
    metavar="POSITION",
    help="Where to begin; for a group, where it has committed nothing.  [default: beginning]",
)
@click.option(
    "--until", type=PositionType("-"), metavar="POSITION", help="End before this position.  [default: the present end]"
)
@click.option(
    "-n",
    "--count",
    cls=TermOption,
    aliases=("-c", "--num"),
    type=click.IntRange(1),
    help="End after this number of records.",
)
@click.option("-f", "--follow", is_flag=True, help="Wait for new records until Ctrl-C.")
@click.option("-e", is_flag=True, hidden=True, expose_value=False)
@click.option("-p", "--partition", "chosen", type=click.IntRange(0), multiple=True, help="Only this partition.")
@click.option(
    "-g",
    "--group",
    cls=TermOption,
    aliases=("-G",),
    help="Read as a member of this group, and commit what was printed.",
)
@click.option(
    "--format",
    "form",
    metavar="TEMPLATE|avro|protobuf",
    help=f"A template: {PLACEHOLDERS}. Or the values as an Avro container file, or as length-delimited Protobuf"
    r" messages.  [default: %s\n]",
)
@click.option(
    "--json", "as_json", cls=TermOption, aliases=("-J",), is_flag=True, help="Print one JSON object for each record."
)
@click.option("--csv", "as_csv", is_flag=True, help="Print a row for each record, with the fields of its value.")
@click.option(
    "--columns",
    metavar="NAME,…",
    callback=split_names,
    help="With --csv: fields of the value, @key, @value, @partition, @offset, @timestamp, @headers.",
)
@spreadsheet_option
@click.option("-K", "--key-separator", metavar="TEXT", help="Print the key and this text before each value.")
@click.option("-D", "--delimiter", metavar="TEXT", help=r"Print this after each value.  [default: \n]")
@click.option("--null", metavar="TEXT", help="Print this for a null key or value.  [default: nothing]")
@click.option("-Z", "shows_nulls", is_flag=True, hidden=True)
@schema_options
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0, min_open=True),
    metavar="SECONDS",
    help=f"Fail if the brokers cannot be read for this long.  [default: {WAIT_S:g}; with --follow, never]",
)
@click.option("-q", "--quiet", is_flag=True, help="Show no progress.")
@cluster_options
def consume(
    cluster: Cluster,
    schemas: SchemaOptions,
    name: str,
    *,
    position: Position | None,
    until: Position | None,
    count: int | None,
    follow: bool,
    chosen: tuple[int, ...],
    group: str | None,
    form: str | None,
    as_json: bool,
    as_csv: bool,
    columns: tuple[str, ...],
    for_spreadsheet: bool,
    key_separator: str | None,
    delimiter: str | None,
    null: str | None,
    shows_nulls: bool,
    wait_s: float | None,
    quiet: bool,
) -> None:
    """Print the records of a topic from a POSITION to another, or to its present end.

    POSITION is beginning, end, an offset, -10 for the last ten of each partition, an age such as 30m, or a time.
    With a schema, Avro and Protobuf are printed as JSON.
    """
    for extra in click.get_current_context().args:
        hint = ": -f is --follow, and a template needs --format" if follow else ": name one topic"
        raise click.UsageError(f"{extra!r} is one argument too many{hint}")
    enforce(*_RULES)
    refuse_replaced_setting("group.id", group or "", "--group")
    refuse_replaced_setting("auto.offset.reset", "earliest", "--from")
    if group and chosen:
        raise click.UsageError("the group decides which partitions this member reads: leave out --partition")
    form = "json" if as_json else "csv" if as_csv else form
    null = "NULL" if shows_nulls else null
    _check_format(form, null, has_csv_options=bool(columns) or for_spreadsheet)
    decoders = Decoders(schemas, name) if schemas.is_used else None
    # A schema id may be in a header.
    with_headers = decoders is not None or form in ("json", "csv") or "%h" in (form or "")
    formatter: Formatter
    if form == "json":
        formatter = json_formatter(name, decoders)
    elif form == "csv":
        formatter = CsvFormatter(columns, null or "", decoders, for_spreadsheet=for_spreadsheet)
    elif form in _BINARY:
        formatter = BinaryFormatter(_BINARY[form], decoders)
    else:
        if form is None:
            key = "" if key_separator is None else f"%k{key_separator.replace('%', '%%')}"
            form = f"{key}%s" + ("\n" if delimiter is None else delimiter.replace("%", "%%"))
        formatter = template_formatter(form, name, os.fsencode(null or ""), decoders)
    write = _write_to_terminal if sys.stdout.isatty() else sys.stdout.buffer.write

    def show(partition: int, record: Record) -> None:
        try:
            write(formatter(partition, record))
        except (OutputError, SchemaError, LimitError) as error:
            reading.checkpoint()
            raise click.ClickException(f"offset {record.offset} of partition {partition}: {error}") from None

    partitions = cluster.partitions_of(name, chosen)
    with explain_errors(cluster):
        wait_s = wait_s or (None if follow else WAIT_S)
        offsets, ends = (_locate(cluster, partitions, each, wait_s) for each in (position, until))
        if offsets and ends and offsets != ends and all(offsets[key] >= end for key, end in ends.items()):
            raise click.UsageError("--until is before --from")
        reading = Reading(
            cluster, partitions, group, follow=follow, with_headers=with_headers, until=ends, wait_s=wait_s
        )
    try:
        with explain_errors(cluster), progress("records", count, is_hidden=quiet) as advance:
            reading.start(offsets, None if position is None else position.text)
            reading.read(show, advance, count)
    except KeyboardInterrupt:
        pass
    except BrokenPipeError:
        raise
    except OSError as error:
        raise click.ClickException(f"cannot write the output: {error.strerror}") from None
    except (click.ClickException, OpsError) as error:
        raise click.ClickException(f"{error}; {counted(reading.count, 'record')} printed") from None
    finally:
        reading.close()
    _warn_of_omissions(reading, formatter)


def _check_format(form: str | None, null: str | None, *, has_csv_options: bool) -> None:
    if form != "csv" and has_csv_options:
        raise click.UsageError("--columns and --spreadsheet need --csv")
    if null is not None and form in ("json", *_BINARY):
        raise click.UsageError(f"--null does not apply to {form}")
    if form in _BINARY and sys.stdout.isatty():
        raise click.UsageError(f"{form} is binary: redirect the output to a file")


def _warn_of_omissions(reading: Reading, formatter: Formatter) -> None:
    if isinstance(formatter, CsvFormatter) and reading.count and formatter.unseen_columns:
        names = ", ".join(sorted(formatter.unseen_columns))
        click.echo(f"Warning: these columns are empty, because no value has such a field: {names}", err=True)
    if reading.missed:
        click.echo(f"Warning: skipped {counted(reading.missed, 'offset')} that the topic had deleted", err=True)


def _locate(
    cluster: Cluster, partitions: list[TopicPartition], position: Position | None, wait_s: float | None
) -> dict[TopicPartition, int] | None:
    if position is None:
        return None
    if position.distance is None:
        return find_offsets(cluster, partitions, position, only_reads=True)
    return cluster.run(find_last_records, partitions, -position.distance, wait_s)


def _write_to_terminal(data: bytes) -> int:
    """Characters that would control the terminal are shown as escapes."""
    lines = data.decode(errors="backslashreplace").split("\n")
    return sys.stdout.write("\n".join("\t".join(map(printable, line.split("\t"))) for line in lines))
