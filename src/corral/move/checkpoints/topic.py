"""What has been copied, in a topic of the target, and notes of the workers beside it.

The topic has a partition for each slot, a fixed share of the source's partitions. Their records are written in the same
transactions as the copies. So after a crash nothing is missing or there twice. Only one producer writes to such a
partition, so that the open transaction of a worker that died hides nothing from the successor of another one.

The last partition has notes, written without transactions: the format's version, the identities of the topics, which
producers copy, how the workers are, and which settings were copied last. Readers ignore notes of kinds that they do not
know, so a new kind needs no new version.
"""

from __future__ import annotations

import json
import time
import zlib
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.protocol.messages.data import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from corral.kafka.records.batch import Record, build_batch
from corral.move.checkpoints.ranges import OffsetMap, Stretch
from corral.move.copy.fetching import walk
from corral.move.endpoints import TIMEOUT_S, MoveError
from corral.move.estate import PROGRESS_TOPIC
from corral.move.links import LinkError, Links, say, with_links

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.move.endpoints import Endpoint

__all__ = [
    "NOTES",
    "PROGRESS_TOPIC",
    "SLOTS",
    "Notes",
    "create_progress_topic",
    "entry",
    "entry_key",
    "fetch_entries",
    "fetch_progress",
    "maps_of",
    "note_format",
    "notes_of",
    "read_notes",
    "read_progress",
    "slot_of",
    "write_notes",
]

_FORMAT_KEY: Final = ("format",)
_VERSION: Final = 1
"""Covers the keys and values of checkpoints, the number of slots and :func:`slot_of`. Without the note it is 1."""
SLOTS: Final = 8
"""Workers share the partitions of the source by slots. A slot has always the same partitions and the same transactional
id, so that a new worker fences the one before."""
NOTES: Final = SLOTS
"""The partition for notes."""
_SETTINGS: Final = {"cleanup.policy": "compact", "segment.bytes": str(16 << 20)}
"""Only closed segments are compacted, so they are small."""


def slot_of(topic: str, partition: int) -> int:
    """The slot that a partition of the source belongs to. Neighbours belong to different ones."""
    return (zlib.crc32(topic.encode()) + partition) % SLOTS


def create_progress_topic(target: Endpoint) -> None:
    """Create the topic unless it exists. Raises KafkaException."""
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import NewTopic

    found = target.admin.list_topics(timeout=TIMEOUT_S)
    if PROGRESS_TOPIC in found.topics:
        return
    topic = NewTopic(PROGRESS_TOPIC, SLOTS + 1, min(3, len(found.brokers)), config=_SETTINGS)
    try:
        target.admin.create_topics([topic], operation_timeout=TIMEOUT_S)[PROGRESS_TOPIC].result()
    except KafkaException as error:
        if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise


def entry(
    move: str, topic: str, partition: int, transactions: Sequence[Sequence[Stretch]], copied_until: int
) -> tuple[bytes, bytes]:
    """Key and value of a record about what some transactions, one after the other, have copied to a partition."""
    first = transactions[0][0].source if transactions else -1
    return entry_key(move, topic, partition, first), json.dumps([copied_until, *transactions]).encode()


def entry_key(move: str, topic: str, partition: int, first: int) -> bytes:
    """The key of the record that begins with an offset of the source; -1: no record was copied."""
    return json.dumps([move, topic, partition, first]).encode()


async def fetch_entries(links: Links, slots: Iterable[int], *, settled: bool = False) -> dict[bytes, bytes]:
    """The newest value of each key, in the order of copying. For ``settled`` see :func:`fetch_progress`.

    Raises LinkError, MoveError.
    """
    newest: dict[bytes, bytes] = {}
    for slot in slots:
        async for _, record in walk(links, PROGRESS_TOPIC, slot, settled=settled):
            newest[record.key or b""] = record.value or b""
    return newest


async def fetch_progress(
    links: Links, move: str, slots: Iterable[int], *, settled: bool = False
) -> dict[tuple[str, int], OffsetMap]:
    """The map of each partition that a move has begun to copy. Raises LinkError, MoveError.

    A transaction does not become visible in all partitions at once. With ``settled``, the map has every copy that
    somebody could read before this call.
    """
    return maps_of(await fetch_entries(links, slots, settled=settled), move)


def maps_of(entries: Mapping[bytes, bytes], move: str) -> dict[tuple[str, int], OffsetMap]:
    """The map of each partition, from the newest entries."""
    maps: dict[tuple[str, int], OffsetMap] = {}
    for key, value in entries.items():
        name, topic, partition, _ = json.loads(key)
        if name == move and value:
            copied_until, *transactions = json.loads(value)
            found = maps.setdefault((topic, partition), OffsetMap())
            for stretches in transactions or [[]]:
                found.add([Stretch(*each) for each in stretches], copied_until)
    return maps


def read_progress(target: Endpoint, move: str, *, settled: bool = False) -> dict[tuple[str, int], OffsetMap]:
    """As :func:`fetch_progress`, for all slots."""
    return with_links(target, lambda links: fetch_progress(links, move, range(SLOTS), settled=settled))


class Notes(NamedTuple):
    """Notes in a progress topic, by their keys."""

    entries: dict[tuple[str, ...], Any]
    position: int
    """Where later notes begin."""


async def read_notes(links: Links, position: int = 0) -> Notes:
    """The newest note for each key, from an offset on. Raises LinkError, MoveError."""
    entries: dict[tuple[str, ...], Any] = {}
    async for offset, record in walk(links, PROGRESS_TOPIC, NOTES, position):
        entries[tuple(json.loads(record.key or b""))] = json.loads(record.value or b"null")
        position = offset + 1
    version = entries.get(_FORMAT_KEY, {}).get("version", _VERSION)
    if version != _VERSION:
        raise MoveError(
            f"{PROGRESS_TOPIC} at {links.address} has format {version}, and this version of Corral knows {_VERSION}: "
            "use the version that began the move"
        )
    return Notes(entries, position)


def notes_of(notes: Mapping[tuple[str, ...], Any], kind: str, move: str) -> dict[tuple[str, ...], Any]:
    """The notes of one kind and one move, by the rest of their keys."""
    return {key[2:]: note for key, note in notes.items() if key[:2] == (kind, move) and note is not None}


async def note_format(links: Links) -> None:
    """Check the version of the progress topic, or store it. Raises LinkError, MoveError."""
    if _FORMAT_KEY not in (await read_notes(links)).entries:
        await write_notes(links, {_FORMAT_KEY: {"version": _VERSION}})


async def write_notes(links: Links, entries: Mapping[tuple[str, ...], Any]) -> None:
    """Write notes that all can read when this returns. Raises LinkError, MoveError."""
    if not entries:
        return
    leader = (await links.leaders([PROGRESS_TOPIC])).get((PROGRESS_TOPIC, NOTES))
    if leader is None:
        raise LinkError(f"{PROGRESS_TOPIC} has no leader")
    now_ms = time.time_ns() // 1_000_000
    batch = build_batch(
        Record(index, now_ms, json.dumps(key).encode(), json.dumps(value).encode())
        for index, (key, value) in enumerate(entries.items())
    )
    data = TopicProduceData(name=PROGRESS_TOPIC, partition_data=[PartitionProduceData(index=NOTES, records=batch)])
    request = ProduceRequest(acks=-1, timeout_ms=int(TIMEOUT_S * 1000), topic_data=[data])
    answer = await links.ask(leader, request, ProduceResponse)
    code = answer.responses[0].partition_responses[0].error_code
    if code:
        raise LinkError(f"cannot write to {PROGRESS_TOPIC}: {say(code)}")
