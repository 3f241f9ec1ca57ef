"""``corral topic produce``: write the records of a file to a topic."""

from __future__ import annotations

import codecs
import os
import sys
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from corral.cli.combinations import Rule, enforce, given_options
from corral.cli.messaging.cluster import Cluster, cluster_options, explain_errors, refuse_replaced_setting
from corral.cli.messaging.positions import Position, PositionType
from corral.cli.messaging.records.habits import TopicCommand
from corral.cli.messaging.records.input_file import RECORD_BYTES_MAX, InputError, InputFile
from corral.cli.messaging.records.input_formats import FORMATS, Layout, RecordReader
from corral.cli.messaging.records.schema_options import Encoders, SchemaOptions, schema_options
from corral.cli.messaging.records.templates import unescape
from corral.cli.options import split_names
from corral.cli.progress import progress
from corral.cli.vocabulary import TermOption
from corral.kafka.records.json_lines import NewRecord
from corral.ops.records.delivery import PARTITIONERS, Delivery, DeliveryError
from corral.ops.reporter import counted
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.kafka.records.json_lines import Headers

COMPRESSIONS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
_MESSAGE_BYTES_MAX: Final = 1 << 30
_PROGRESS_EVERY: Final = 1000
_CHECKED_KEYS: Final = 100
_RULES: Final = (
    Rule("--json --csv", excludes="--json --csv --input-format"),
    Rule("--key --key-separator --key-field", excludes="--json --key --key-separator --key-field"),
    Rule("--partitioner", excludes="--partition"),
    Rule("-Z", excludes="--null"),
    Rule("--schema-id-in-header", needs="--schema-registry", excludes="--json"),
)
_FORMATS_OF_OPTIONS: Final = {
    "--delimiter --key-separator -Z": ("lines",),
    "--null": ("lines", "csv"),
    "--csv-separator --columns": ("csv",),
    "--key-field": ("lines", "json", "csv", "avro"),
    "--encoding": ("lines", "json", "csv", "envelopes"),
}
_NOTES: Final = {
    "json": "the input is JSON on several lines: each document, or each element of an array, becomes a record",
    "avro": "the input is an Avro container file: its records are written in Avro's binary encoding",
}


def _parse_text(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    if text == "":
        raise click.BadParameter("it is empty")
    return text and unescape(text)


def _parse_encoding(context: click.Context, option: click.Parameter, name: str | None) -> str | None:
    try:
        # Only a text encoding can do this.
        "a".encode(name or "utf-8")
        return name and codecs.lookup(name).name
    except LookupError:
        raise click.BadParameter(f"{name!r} is not an encoding such as cp1252, latin-1 or utf-16-le") from None


def _parse_headers(context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> Headers:
    # rpk writes NAME:VALUE.
    parts = (text.partition("=" if "=" in text else ":") for text in texts)
    return tuple((name, os.fsencode(value)) for name, _, value in parts)


@click.command(cls=TopicCommand)
@click.argument("name", metavar="TOPIC")
@click.argument("file", type=click.File("rb"), default="-")
@click.option(
    "--input-format",
    type=click.Choice(FORMATS),
    help="What a record is: a line, a JSON document or array element, a CSV row, a record of an Avro container file,"
    " a length-delimited Protobuf message, or the whole file.  [default: lines, unless it clearly is JSON or Avro]",
)
@click.option("--csv", "as_csv", is_flag=True, help="The same as --input-format csv: each row becomes a JSON object.")
@click.option(
    "--json",
    "as_json",
    cls=TermOption,
    aliases=("-J",),
    is_flag=True,
    help="Whole records with key, value, headers, time and partition, as `consume --json`, kcat -J and rpk print them.",
)
@click.option("-k", "--key", help="The key of all records.")
@click.option(
    "-K",
    "--key-separator",
    metavar="TEXT",
    callback=_parse_text,
    help=r"Each line begins with a key, up to this text (\t for a tab).",
)
@click.option("--key-field", metavar="NAME", help="Take the key from this field or column.")
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    metavar="NAME=VALUE",
    callback=_parse_headers,
    help="A header of all records.",
)
@click.option(
    "--null", metavar="TEXT", help="A value with this text is null, which deletes a key in a compacted topic."
)
@click.option("-Z", "has_empty_nulls", is_flag=True, hidden=True)
@click.option(
    "-D", "--delimiter", metavar="TEXT", callback=_parse_text, help=r"Records end at this text (\0 for byte 0)."
)
@click.option("--csv-separator", metavar="CHAR", callback=_parse_text, help="Between cells.  [default: detected]")
@click.option("--columns", metavar="NAME,…", callback=split_names, help="The names of CSV columns without a header.")
@click.option(
    "--encoding",
    metavar="NAME",
    callback=_parse_encoding,
    help="Convert the input from this encoding to UTF-8.  [default: that of its byte-order mark]",
)
@schema_options
@click.option("--schema-id-in-header", is_flag=True, help="Name the schema in a header instead of before the data.")
@click.option("-p", "--partition", type=click.IntRange(0), help="Write to this partition.")
@click.option("--timestamp", type=PositionType(), metavar="TIME", help="The time of all records.  [default: now]")
@click.option("-z", "--compression", type=click.Choice(COMPRESSIONS), default="none", show_default=True)
@click.option(
    "--partitioner",
    type=click.Choice(list(PARTITIONERS)),
    help="The hash of keys: murmur2 as in Java's clients, crc32 as in librdkafka and kcat. With --json it replaces the"
    " records' own partitions.  [default: murmur2]",
)
@click.option("-q", "--quiet", is_flag=True, help="Print only warnings and errors.")
@cluster_options
def produce(
    cluster: Cluster,
    schemas: SchemaOptions,
    name: str,
    file: BinaryIO,
    *,
    input_format: str | None,
    as_csv: bool,
    as_json: bool,
    key: str | None,
    headers: Headers,
    has_empty_nulls: bool,
    null: str | None,
    encoding: str | None,
    schema_id_in_header: bool,
    partition: int | None,
    timestamp: Position | None,
    compression: str,
    partitioner: str | None,
    quiet: bool,
    **options: Any,
) -> None:
    """Write the records of FILE, or of standard input, to a topic.

    With a schema, the input is JSON or CSV, and is written as Avro or Protobuf. With only --schema-registry, the
    schemas are the latest of the subjects TOPIC-value and TOPIC-key. A schema file is added to the registry.
    """
    enforce(*_RULES)
    for setting in ("compression.type", "compression.codec"):
        if not given_options("--compression") and cluster.properties.tuning.get(setting) in COMPRESSIONS:
            compression = cluster.properties.tuning[setting]
        refuse_replaced_setting(setting, compression, "--compression")
    if partitioner is not None:
        refuse_replaced_setting("partitioner", PARTITIONERS[partitioner], "--partitioner")
    layout = Layout(null="" if has_empty_nulls else null, has_null_keys=has_empty_nulls, **options)
    if len(layout.csv_separator or ",") != 1:
        raise click.BadParameter("it must be one character", param_hint="--csv-separator")
    if timestamp is not None and timestamp.time_ms is None:
        raise click.BadParameter(
            f"{timestamp.text!r} is not a time; write milliseconds as @1769817600000", param_hint="--timestamp"
        )
    form = "envelopes" if as_json else "csv" if as_csv else input_format
    if form is None and layout.delimiter:
        form = "lines"
    if form is not None:
        _check_options(form)
    cluster.check_access()
    if file is sys.stdin.buffer and sys.stdin.isatty():
        click.echo("One record a line; end with Ctrl-D.", err=True)
    delivery = None
    try:
        source = InputFile(file, encoding, _record_limit(cluster))
        form = form or _guess_format(source, layout, quiet=quiet)
        with explain_errors(cluster), progress("records", is_hidden=quiet) as advance:
            delivery = Delivery(cluster, name, compression, partitioner)
            delivery.check_partition(partition)
            encoders = Encoders(schemas, name, has_id_in_header=schema_id_in_header)
            if form not in ("avro", "envelopes"):
                encoders.require_value_schema()
            common = NewRecord(
                encoders.encode_text("key", key), None, headers, timestamp and timestamp.time_ms, partition
            )
            complete = _Completion(common, encoders, delivery, keeps_partitions=partitioner is None)
            _send_all(RecordReader(source, layout, encoders), form, complete, delivery, advance)
    except (DeliveryError, InputError, SchemaError, KeyboardInterrupt) as error:
        summary = "nothing was written" if delivery is None else delivery.summary()
        raise click.ClickException(f"{str(error) or 'interrupted'}; {summary}") from None
    finally:
        if delivery is not None:
            delivery.close()
    if not quiet:
        click.echo(f"{counted(delivery.written, 'record')} written to {name}", err=True)


def _record_limit(cluster: Cluster) -> int:
    """The most input for one record, in bytes. It grows with the producer's queue."""
    queue_kib = str(cluster.properties.tuning.get("queue.buffering.max.kbytes", ""))
    return min(max(RECORD_BYTES_MAX, int(queue_kib) << 10 if queue_kib.isdecimal() else 0), _MESSAGE_BYTES_MAX)


def _send_all(
    reader: RecordReader, form: str, complete: _Completion, delivery: Delivery, advance: Callable[[int], None]
) -> None:
    try:
        for count, record in enumerate(getattr(reader, f"read_{form}")(), 1):
            delivery.send(reader.location, complete(record))
            if count % _PROGRESS_EVERY == 0:
                advance(_PROGRESS_EVERY)
    except (InputError, SchemaError, UnicodeError) as error:
        delivery.flush()
        raise DeliveryError(f"{reader.location}: {error}") from None
    except DeliveryError:
        delivery.drain()
        raise
    delivery.flush()


def _check_options(form: str) -> None:
    title = "--json" if form == "envelopes" else f"--input-format {form}"
    for options, formats in _FORMATS_OF_OPTIONS.items():
        if form not in formats:
            for option in given_options(options):
                raise click.UsageError(f"{option} does not apply to {title}")


def _guess_format(source: InputFile, layout: Layout, *, quiet: bool) -> str:
    form = source.guess_format()
    if form == "json" and layout.key_separator:
        form = "lines"
    _check_options(form)
    if form in _NOTES and not quiet:
        click.echo(f"Note: {_NOTES[form]}; see --input-format", err=True)
    elif form == "lines" and source.is_named_csv and not layout.key_separator:
        click.echo("Warning: each line becomes a record, a header too; --csv reads rows and columns", err=True)
    if form == "lines" and not source.is_utf8:
        click.echo("Warning: the input is not UTF-8, and is written as it is; --encoding converts it", err=True)
    return form


class _Completion:
    """Adds what the options say about all records."""

    def __init__(self, common: NewRecord, encoders: Encoders, delivery: Delivery, *, keeps_partitions: bool) -> None:
        self._common = common
        self._encoders = encoders
        self._delivery = delivery
        self._keeps_partitions = keeps_partitions
        self._adds_nothing = common == NewRecord(None, None) and not encoders.has_id_in_header
        self._keys_to_check = _CHECKED_KEYS
        self._warnings: set[str] = set()

    def __call__(self, record: NewRecord) -> NewRecord:
        common = self._common
        if self._adds_nothing and (
            record.partition is None
            or (self._keeps_partitions and self._keep_partition(record.partition, record.key) == record.partition)
        ):
            return record
        key = record.key if common.key is None else common.key
        headers = (*common.headers, *record.headers)
        if self._encoders.has_id_in_header:
            for part, data in (("key", key), ("value", record.value)):
                headers += () if data is None else tuple(self._encoders.headers(part))
        timestamp = record.timestamp if common.timestamp is None else common.timestamp
        partition = common.partition
        if partition is None and record.partition is not None and self._keeps_partitions:
            partition = self._keep_partition(record.partition, key)
        return NewRecord(key, record.value, headers, timestamp, partition)

    def _keep_partition(self, partition: int, key: bytes | None) -> int | None:
        count = self._delivery.partition_count
        if partition >= count:
            self._warn("the topic has fewer partitions than the input; records of the others go where their keys go")
            # Records without a key stay in order.
            return partition % count if key is None else None
        if key is not None and self._keys_to_check:
            self._keys_to_check -= 1
            if self._delivery.partition_for(key) != partition:
                self._warn(
                    "records keep their partitions, although Java's producers would put some keys elsewhere;"
                    " --partitioner murmur2 places them by key"
                )
        return partition

    def _warn(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            click.echo(f"Warning: {text}", err=True)
