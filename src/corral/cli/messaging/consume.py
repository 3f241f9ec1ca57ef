"""``corral topic consume``: print the records of a topic."""

from __future__ import annotations

import base64
import os
import re
import sys
from typing import TYPE_CHECKING, Any, Final, cast

import click

from corral.cli.files.options import print_json
from corral.cli.messaging.cluster import Cluster, cluster_options, explain_errors
from corral.cli.messaging.output import printable, progress
from corral.cli.messaging.positions import Position, PositionType, find_offsets
from corral.kafka.client.librdkafka import make_consumer

if TYPE_CHECKING:
    from collections.abc import Callable

    from confluent_kafka import Consumer, Message

_TOKEN: Final = re.compile(r"%([tpoTksh%])|\\([nt\\])")
_ESCAPES: Final = {"n": b"\n", "t": b"\t", "\\": b"\\"}
_FETCHED: Final = 1000
_WAIT_S: Final = 0.5


def format_record(form: str, message: Message) -> bytes:
    """A record in a form of the user's, with kcat's placeholders."""
    out = bytearray()
    at = 0
    for token in _TOKEN.finditer(form):
        out += os.fsencode(form[at : token.start()])
        at = token.end()
        if token[2]:
            out += _ESCAPES[token[2]]
            continue
        match token[1]:
            case "t":
                out += (message.topic() or "").encode()
            case "p":
                out += b"%d" % (message.partition() or 0)
            case "o":
                out += b"%d" % (message.offset() or 0)
            case "T":
                out += b"%d" % message.timestamp()[1]
            case "k":
                out += _bytes(message.key())
            case "s":
                out += _bytes(message.value())
            case "h":
                headers = ((name, _bytes(value)) for name, value in headers_of(message))
                out += b",".join(name.encode() + b"=" + value for name, value in headers)
            case _:
                out += b"%"
    return bytes(out + os.fsencode(form[at:]))


def headers_of(message: Message) -> list[tuple[str, bytes | None]]:
    """The headers of a record, which are always a list when they come from the library."""
    return cast("list[tuple[str, bytes | None]]", message.headers() or [])


def _bytes(value: Any) -> bytes:
    return b"" if value is None else value if isinstance(value, bytes) else str(value).encode()


def record_object(message: Message) -> dict[str, Any]:
    """A record for JSON: text where it is UTF-8, base64 elsewhere."""
    found: dict[str, Any] = {
        "topic": message.topic(),
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": message.timestamp()[1],
    }
    found |= _json_field("key", message.key()) | _json_field("value", message.value())
    if headers := headers_of(message):
        listed = [{"name": name, **_json_field("value", value)} for name, value in headers]
        # An object is handier, but has each name only once.
        is_simple = len({name for name, _ in headers}) == len(headers) and all("value" in each for each in listed)
        found["headers"] = {each["name"]: each["value"] for each in listed} if is_simple else listed
    return found


def _json_field(name: str, data: Any) -> dict[str, str | None]:
    """Text, or base64 under another name."""
    try:
        return {name: None if data is None else _bytes(data).decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(_bytes(data)).decode()}


def print_record(form: str, message: Message) -> None:
    """Print a record. On a terminal, characters that would control it are shown as escapes."""
    data = format_record(form, message)
    if sys.stdout.isatty():
        text = data.decode(errors="backslashreplace")
        sys.stdout.write("\n".join("\t".join(map(printable, line.split("\t"))) for line in text.split("\n")))
    else:
        sys.stdout.buffer.write(data)


@click.command()
@click.argument("name", metavar="TOPIC")
@click.option("--from", "position", type=PositionType(), default="beginning", show_default=True, metavar="POSITION")
@click.option("-n", "--count", type=click.IntRange(1), help="End after this number of records.")
@click.option("-f", "--follow", is_flag=True, help="Wait for new records until Ctrl-C.")
@click.option("-p", "--partition", "chosen", type=click.IntRange(0), multiple=True, help="Only this partition.")
@click.option("-g", "--group", help="Read as a member of this group, and commit what was printed.")
@click.option(
    "--format",
    "form",
    default=r"%s\n",
    show_default=True,
    help="%s value, %k key, %h headers, %t topic, %p partition, %o offset, %T time in ms.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object for each record.")
@cluster_options
def consume(
    cluster: Cluster,
    name: str,
    position: Position,
    count: int | None,
    follow: bool,
    chosen: tuple[int, ...],
    group: str | None,
    form: str,
    as_json: bool,
) -> None:
    """Print the records of a topic from a POSITION to its present end.

    POSITION is beginning, end, an offset, an age such as 30m, or a time.
    """
    if group and chosen:
        raise click.UsageError("the group decides which partitions this member reads: leave out --partition")
    from confluent_kafka import TopicPartition

    partitions = cluster.partitions_of(name, chosen)
    required = {
        "group.id": group or "corral-topic-consume",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
    }
    with explain_errors(cluster):
        consumer = make_consumer(cluster.properties, required=required)
    show: Callable[[Message], None] = (
        (lambda message: print_json(record_object(message)))
        if as_json
        else (lambda message: print_record(form, message))
    )
    with explain_errors(cluster), progress("records", count) as advance:
        try:
            if group:
                consumer.subscribe([name])
                expected = None
            else:
                expected = {partition.partition for partition in partitions}
                offsets = find_offsets(cluster, partitions, position)
                consumer.assign([TopicPartition(*partition, offset) for partition, offset in offsets.items()])
            _read(consumer, show, advance, expected=expected, count=count, follow=follow)
        except KeyboardInterrupt:
            pass
        finally:
            sys.stdout.flush()
            consumer.close()


def _read(
    consumer: Consumer,
    show: Callable[[Message], None],
    advance: Callable[[int], None],
    *,
    expected: set[int] | None,
    count: int | None,
    follow: bool,
) -> None:
    """Print records until ``count`` of them or the ends of the ``expected`` partitions; None: of those assigned."""
    from confluent_kafka import KafkaError, KafkaException

    printed = 0
    finished: set[int] = set()
    while count is None or printed < count:
        messages = consumer.consume(min(_FETCHED, count - printed) if count else _FETCHED, _WAIT_S)
        last: dict[int, Message] = {}
        for message in messages:
            error = message.error()
            number = message.partition() or 0
            if error is None:
                finished.discard(number)
                show(message)
                printed += 1
                last[number] = message
            elif error.code() == KafkaError._PARTITION_EOF:
                finished.add(number)
            elif error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED and expected is not None:
                # The library wants a group even if it needs none, and the user may not have the right to it.
                continue
            else:
                raise KafkaException(error)
        advance(len(last) and len(messages))
        if follow:
            sys.stdout.flush()
        if last and expected is None:
            sys.stdout.flush()
            for message in last.values():
                consumer.commit(message=message, asynchronous=False)
        if not follow:
            wanted = expected if expected is not None else {each.partition for each in consumer.assignment()}
            if wanted and finished >= wanted:
                return
