"""The messages of a topic: look through them, see one, export them, write one."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

from corral.console.api import Download, Events, api
from corral.console.audit import audit
from corral.console.errors import ConsoleError, UnavailableError
from corral.console.messaging.contents import FORMATS
from corral.console.messaging.editing import encode_part, plain_bytes
from corral.console.messaging.messages import Message, Reading, make_filter
from corral.console.messaging.records import leaders_of, produce, read_partition
from corral.console.messaging.search import Search, follow
from corral.kafka.protocol.partitions import EARLIEST
from corral.schemas.kinds import SchemaError
from corral.system.documents import parse_json
from corral.system.http.users import Role

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable

    from corral.console.api import Call
    from corral.console.messaging.records import FoundRecord
    from corral.console.messaging.search import Progress

_PAGE: Final = 100
_LIMIT_MAX: Final = 1000
_EXPORT_MAX: Final = 1_000_000_000
_LIVE_ROWS_MAX: Final = 200
"""At most this many of the newest messages are sent to the page at once. A person could not read more."""
_FILTERS: Final = ("key", "value", "header", "where")


def _reading(call: Call) -> Reading:
    topic = call.parameter("topic")
    formats = {part: call.parameter(f"{part}_format", "auto") for part in ("key", "value")}
    for each in formats.values():
        if each not in FORMATS:
            raise ConsoleError(f"{each!r} is not a format; there are {', '.join(FORMATS)}")
    schemas = call.cluster.schemas
    try:
        key = schemas.decoder(topic, "key", call.parameter("key_schema", ""))
        value = schemas.decoder(topic, "value", call.parameter("value_schema", ""))
    except SchemaError as error:
        raise ConsoleError(str(error)) from None
    return Reading(topic, formats["key"], formats["value"], key, value, call.may_see_contents)


def _filter(call: Call, reading: Reading) -> Callable[[FoundRecord], bool]:
    key, value, header, where = (call.parameter(name, "") for name in _FILTERS)
    if not call.may_see_contents and (key or value or header or where):
        # What fits to a filter would say what is in the messages.
        raise ConsoleError("you may not see the contents of messages, so you cannot search in them", 403)
    until = call.number("until", -1)
    return make_filter(reading, key, value, header, where, None if until < 0 else until)


def _partitions(call: Call) -> list[int] | None:
    text = call.parameter("partitions", "")
    try:
        return [int(each) for each in text.split(",")] if text else None
    except ValueError:
        raise ConsoleError("partitions must be whole numbers with commas") from None


def _positions(call: Call, name: str) -> dict[int, int]:
    """Offsets by partition, as an earlier search has returned them."""
    try:
        found = parse_json(call.parameter(name, "{}"))
        return {int(partition): int(offset) for partition, offset in found.items()}
    except (ValueError, OverflowError, TypeError, AttributeError):
        raise ConsoleError(f"{name} must be an object with offsets") from None


async def _search(call: Call, order: str, limit: int) -> AsyncGenerator[Progress]:
    """Start a search with the filters of the address."""
    brokers = call.cluster.brokers
    reading = _reading(call)
    keep = _filter(call, reading)
    partitions = _partitions(call)
    only_committed = call.parameter("all", "") != "1"
    topic = await brokers.topic(reading.topic)
    if order == "live":
        return follow(brokers, topic, partitions, keep, only_committed=only_committed)
    before = _positions(call, "before")
    until = call.number("until", -1)
    if until >= 0:
        # Nothing after that time has to be read.
        led = [row.topic_partition for row in topic.partitions if row.leader is not None]
        for (_, partition), offset in (await brokers.offsets_at(led, until + 1)).items():
            before[partition] = min(before.get(partition, offset), offset)
    search = Search(brokers, topic, keep, is_newest_first=order == "newest", only_committed=only_committed)
    start: int | dict[int, int] = _positions(call, "from") or call.number("since", EARLIEST)
    return search.run(partitions, max(call.number("limit", limit), 1), start, before)


async def _list(call: Call) -> object:
    limit = _LIVE_ROWS_MAX if call.parameter("order", "") == "live" else _LIMIT_MAX

    async def items() -> AsyncIterator[object]:
        # Errors in the request are sent as an event, too: a page cannot see why a stream was refused.
        reading = _reading(call)
        call.cluster.schemas.forget_failures()
        async with aclosing(await _search(call, call.parameter("order", "newest"), _PAGE)) as found:
            async for progress in found:
                yield await asyncio.to_thread(_show_progress, progress, reading, limit)

    return Events(items())


def _show_progress(progress: Progress, reading: Reading, limit: int) -> dict[str, Any]:
    return {
        "messages": [Message(each, reading).as_row() for each in progress.records[-limit:]],
        "looked_at": progress.looked_at,
        "total": progress.total,
        "positions": progress.positions,
        "skipped": progress.skipped,
    }


async def _export(call: Call) -> object:
    """All messages that match, in the order of the log whatever the page shows, so that an import keeps history."""
    if not call.may_see_contents:
        raise ConsoleError("you may not see the contents of messages", 403)
    reading = _reading(call)
    search = await _search(call, "oldest", _EXPORT_MAX)
    first = await anext(search)
    if first.skipped:
        await search.aclose()
        raise UnavailableError(
            f"nothing was exported: partition {first.skipped[0]} of {reading.topic} cannot be read now."
            " Wait for its leader, or choose another partition"
        )

    def as_lines(progress: Progress) -> bytes:
        # Transaction markers are the broker's own records, and cannot be produced.
        return b"".join(Message(each, reading).as_line() for each in progress.records if not each.is_marker)

    async def lines() -> AsyncIterator[bytes]:
        async with aclosing(search):
            yield as_lines(first)
            async for progress in search:
                yield as_lines(progress)

    return Download(f"{reading.topic}.jsonl", lines())


async def _show(call: Call) -> object:
    reading = _reading(call)
    partition, offset = call.number("partition", 0), call.number("offset", 0)
    brokers = call.cluster.brokers
    topic = await brokers.topic(reading.topic)
    # It explains a partition that does not exist or has no leader.
    leaders_of(topic, [partition])
    async with brokers.separate() as client, read_partition(client, topic, partition, offset, offset + 1) as chunks:
        records = [record async for chunk in chunks for record in chunk.batches]
    for each in records:
        if each.record.offset == offset:
            return await asyncio.to_thread(Message(each, reading).as_whole)
    raise ConsoleError("the message is not there any more: it was deleted or compacted", 404)


async def _produce(call: Call) -> object:
    given = await call.json()
    headers = given.get("headers") or []
    if not isinstance(headers, list) or not all(isinstance(each, dict) for each in headers):
        raise ConsoleError("headers must be a list of objects with name and value")
    partition = given.get("partition")
    if partition is not None and not isinstance(partition, int):
        raise ConsoleError("partition must be a whole number")
    topic, schemas = call.parameter("topic"), call.cluster.schemas
    named = [
        ((plain_bytes(each, "name") or b"").decode(errors="surrogateescape"), plain_bytes(each, "value"))
        for each in headers
    ]
    key = await asyncio.to_thread(encode_part, given, "key", schemas, topic, named)
    value = await asyncio.to_thread(encode_part, given, "value", schemas, topic, named)
    named += [header for header in (*key.headers, *value.headers) if header not in named]
    audit(call, "writes a message to the topic", topic)
    where, offset = await produce(call.cluster.brokers, topic, partition, key.data, value.data, named)
    return {"partition": where, "offset": offset, "schema": value.schema_kind}


async def _add_schema(call: Call) -> object:
    """Take a schema that the person has given, and return its key for later requests."""
    given = await call.json()
    kind, text, message = (str(given.get(name, "")) for name in ("kind", "text", "message"))
    try:
        return {"key": await asyncio.to_thread(call.cluster.schemas.add, kind, text, message)}
    except SchemaError as error:
        raise ConsoleError(str(error)) from None


ROUTES: Final = [
    api("{cluster}/messages", _list),
    api("{cluster}/messages", _produce, method="POST", role=Role.OPERATOR),
    api("{cluster}/messages/export", _export),
    api("{cluster}/message", _show),
    api("{cluster}/schemas", _add_schema, method="POST"),
]
