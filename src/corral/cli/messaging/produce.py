"""``corral topic produce``: each line of a file becomes a record."""

from __future__ import annotations

import base64
import codecs
import json
import os
import sys
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NamedTuple

import click

from corral.cli.messaging.cluster import Cluster, cluster_options, explain_errors
from corral.cli.messaging.output import progress
from corral.cli.messaging.positions import Position, PositionType
from corral.kafka.client.client import TIMEOUT_S
from corral.kafka.client.librdkafka import JAVA_PARTITIONER, make_producer

if TYPE_CHECKING:
    from collections.abc import Iterator

    from confluent_kafka import KafkaError, Message

COMPRESSIONS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
_PARTITIONERS: Final = {"murmur2": JAVA_PARTITIONER, "crc32": "consistent_random"}
_WIDE: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_QUEUED_KIB: Final = 64 * 1024
_POLL_EVERY: Final = 1000


class Input(NamedTuple):
    """A record before it is sent."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    timestamp_ms: int | None = None


def lines_of(file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    """Number and content of each line. Raises click.ClickException for text that is not made of bytes."""
    for number, line in enumerate(file, 1):
        if number == 1:
            if line.startswith(_WIDE):
                raise click.ClickException("the input is UTF-16; save it as UTF-8")
            line = line.removeprefix(codecs.BOM_UTF8)
        yield number, line.removesuffix(b"\n").removesuffix(b"\r")


def record_of_json(number: int, line: bytes) -> Input:
    """The record that a JSON object describes, as ``corral topic consume --json`` prints it.

    Its partition is not used, because the topic may have fewer than the one that the record comes from.
    """
    try:
        found = json.loads(line)
        headers = headers_of_json(found.get("headers") or {})
        record = Input(_field(found, "key"), _field(found, "value"), headers, found.get("timestamp"))
    except json.JSONDecodeError as error:
        raise click.ClickException(
            f"line {number} is not a record in JSON: {error.msg}, column {error.colno}"
        ) from error
    except (ValueError, TypeError, AttributeError, KeyError) as error:
        raise click.ClickException(f"line {number} is not a record in JSON: {error}") from error
    if not found.keys() & {"value", "value_base64"}:
        raise click.ClickException(
            f'line {number} has no "value"; if each line is the value of a record as it stands, leave out --json'
        )
    if record.timestamp_ms is not None and not isinstance(record.timestamp_ms, int):
        raise click.ClickException(f"line {number}: timestamp is not a number of milliseconds")
    return record


def headers_of_json(found: dict[str, Any] | list[dict[str, Any]]) -> list[tuple[str, bytes | None]]:
    """Headers as an object, or as a list of objects with ``name`` and ``value`` or ``value_base64``."""
    if isinstance(found, dict):
        return [(name, _text(value)) for name, value in found.items()]
    return [(str(each["name"]), _field(each, "value")) for each in found]


def _field(found: dict[str, Any], name: str) -> bytes | None:
    if f"{name}_base64" in found:
        return base64.b64decode(found[f"{name}_base64"], validate=True)
    return _text(found.get(name))


def _text(value: Any) -> bytes | None:
    if value is None:
        return None
    return (value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)).encode()


@click.command()
@click.argument("name", metavar="TOPIC")
@click.argument("file", type=click.File("rb"), default="-")
@click.option("-k", "--key", help="The key of all records.")
@click.option("--key-separator", metavar="TEXT", help=r"Each line begins with a key, up to this text (\t for a tab).")
@click.option("-H", "--header", "headers", multiple=True, metavar="NAME=VALUE", help="A header of all records.")
@click.option(
    "--null", metavar="TEXT", help="A value with this text is null, which deletes a key in a compacted topic."
)
@click.option("--json", "as_json", is_flag=True, help="Each line is a JSON object with key, value, headers, …")
@click.option("-p", "--partition", type=click.IntRange(0), help="Write to this partition.")
@click.option("--timestamp", type=PositionType(), metavar="TIME", help="The time of all records.  [default: now]")
@click.option("--compression", type=click.Choice(COMPRESSIONS), default="none", show_default=True)
@click.option(
    "--partitioner",
    type=click.Choice(list(_PARTITIONERS)),
    help="The hash of keys: murmur2 as in Java's clients, crc32 as in librdkafka and kcat.  [default: murmur2]",
)
@cluster_options
def produce(
    cluster: Cluster,
    name: str,
    file: BinaryIO,
    key: str | None,
    key_separator: str | None,
    headers: tuple[str, ...],
    null: str | None,
    as_json: bool,
    partition: int | None,
    timestamp: Position | None,
    compression: str,
    partitioner: str | None,
) -> None:
    """Write each line of FILE, or of standard input, to a topic as a record."""
    if as_json and (key or key_separator or null):
        raise click.UsageError("with --json, key and null values are part of each line")
    common: list[tuple[str, bytes | None]] = []
    for each in headers:
        title, _, value = each.partition("=")
        common.append((title, os.fsencode(value)))
    separator = key_separator and os.fsencode(key_separator.replace(r"\t", "\t"))
    if timestamp is not None and timestamp.time_ms is None:
        raise click.BadParameter(f"{timestamp.text!r} is not a time", param_hint="--timestamp")

    def record_of(number: int, line: bytes) -> Input:
        if as_json:
            record = record_of_json(number, line)
            return record._replace(headers=[*common, *record.headers])
        record_key = os.fsencode(key) if key is not None else None
        if separator:
            record_key, found, line = line.partition(separator)
            if not found:
                raise click.ClickException(f"line {number} has no {key_separator!r} after its key")
        return Input(record_key, None if null is not None and line == os.fsencode(null) else line, common)

    if file is sys.stdin.buffer and sys.stdin.isatty():
        click.echo("One record a line; end with Ctrl-D.", err=True)
    written, errors = 0, []

    def delivered(error: KafkaError | None, message: Message) -> None:
        nonlocal written
        if error is None:
            written += 1
        else:
            errors.append(error)

    required = {"compression.type": compression}
    if partitioner is not None:
        required["partitioner"] = _PARTITIONERS[partitioner]
    cluster.check_access()
    with explain_errors(cluster), progress("records") as advance:
        producer = make_producer(cluster.properties, {"queue.buffering.max.kbytes": _QUEUED_KIB}, required)
        # librdkafka would wait five minutes for a broker that it cannot use.
        producer.list_topics(name, timeout=TIMEOUT_S)
        for number, line in lines_of(file):
            if not line.strip() and (as_json or (separator and separator not in line)):
                continue
            try:
                record = record_of(number, line)
            except click.ClickException as error:
                producer.flush()
                before = f"{_counted(written)} written before it" if written else "nothing was written"
                raise click.ClickException(f"{error.message}; {before}") from None
            given: dict[str, Any] = {"headers": record.headers}
            if partition is not None:
                given["partition"] = partition
            moment = record.timestamp_ms or (timestamp and timestamp.time_ms)
            if moment is not None:
                given["timestamp"] = moment
            while True:
                try:
                    producer.produce(name, record.value, record.key, on_delivery=delivered, **given)
                    break
                except BufferError:
                    if len(producer) == 0:
                        raise click.ClickException(
                            f"{_counted(written)} written; then: line {number} is larger than the producer's queue;"
                            " raise it with -X queue.buffering.max.kbytes"
                        ) from None
                    producer.poll(0.1)
            if number % _POLL_EVERY == 0:
                producer.poll(0)
                advance(_POLL_EVERY)
            if errors:
                break
        producer.flush()
    if errors:
        raise click.ClickException(f"{_counted(written)} written; then: {errors[0].str()} ({errors[0].name()})")
    click.echo(f"{_counted(written)} written to {name}", err=True)


def _counted(records: int) -> str:
    return f"{records} record{'' if records == 1 else 's'}"
