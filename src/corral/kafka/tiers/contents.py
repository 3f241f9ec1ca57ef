"""What the store has of a partition, and how it is named.

Each copied segment is a set of objects that never change:

    TOPIC/TOPIC ID/PARTITION/FIRST-END-tTIMESTAMP-eEPOCH-bBROKER-TOKEN.log        its record batches
                                                                      .snapshot   the producers after it
                                                                      .json       its description, written last

So a list of names says everything that is needed to find a record: which offsets a segment has, its largest timestamp
and the leader epoch of its last record. A segment without a description was not copied completely. There is no common
list that two brokers could write at the same time.

``FIRST.start`` says that the records before this offset are deleted. An empty ``….obsolete`` marks a segment that is
a duplicate, or not part of the log any more because a replica without its last records became the leader.
``….superseded`` marks one with an earlier owner's records that the present owner does not have. Both stay until
retention removes them.

After a takeover and in a branch, tokens and start offsets end with ``-gGENERATION``. ``END-pPARENT-gGENERATION.base``
says that a generation continues the segments of another one, which count up to that offset.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

from corral.kafka.log.producer_state.transaction_index import AbortedTransaction
from corral.kafka.tiers.generations import is_branch
from corral.kafka.tiers.stores import StoredObject, StoreError

RECORDS: Final = ".log"
PRODUCERS: Final = ".snapshot"
DESCRIPTION: Final = ".json"
START: Final = ".start"
TOPIC: Final = "topic.json"
OBSOLETE: Final = ".obsolete"
SUPERSEDED: Final = ".superseded"

_NAME: Final = re.compile(
    r"(?P<first>[0-9]{20})-(?P<end>[0-9]{20})-t(?P<timestamp>-?[0-9]+)-e(?P<epoch>-?[0-9]+)-b(?P<broker>[0-9]+)"
    r"-(?P<token>[0-9a-f]{8}(?:-g[0-9]+)?)(?P<ending>\.[a-z]+)",
    re.ASCII,
)
_START_NAME: Final = re.compile(r"([0-9]{20})(?:-g([0-9]+))?\.start", re.ASCII)
_BASE_NAME: Final = re.compile(r"([0-9]{20})-p([0-9]+)-g([0-9]+)\.base", re.ASCII)
_IN_TOPIC: Final = re.compile(r"[^/]+/[0-9a-f]{32}/(topic[-g0-9]*\.json|owner/[0-9]+|[0-9]+/[0-9]{20}[^/]+)", re.ASCII)
_VERSION: Final = 1
_CHECKED: Final = "c4ec"
"""Prefix of the token of a segment whose timestamps come from its records. Earlier versions believed batch headers."""


def new_token(rng: Random, generation: int) -> str:
    """The token of a new copy."""
    return f"{_CHECKED}{rng.getrandbits(16):04x}{_suffix(generation)}"


def start_name(offset: int, generation: int) -> str:
    """The name of a :class:`StartMark`, without the folder."""
    return f"{offset:020d}{_suffix(generation)}{START}"


def base_name(end: int, parent: int, generation: int) -> str:
    """The name of an entry of :attr:`Contents.bases`, without the folder."""
    return f"{end:020d}-p{parent}-g{generation}.base"


def settings_name(generation: int) -> str:
    """The name of a :class:`StoredTopic`, without the folder."""
    return f"topic-g{generation}.json" if is_branch(generation) else TOPIC


def _suffix(generation: int) -> str:
    """The first generation has none, so that earlier versions read its objects."""
    return f"-g{generation}" if generation else ""


def is_tier_object(name: str) -> bool:
    """Whether brokers write objects with such a name."""
    return name.startswith("corral+") or _IN_TOPIC.fullmatch(name) is not None


def topic_folder(topic: str, topic_id: bytes) -> str:
    """The prefix of everything that belongs to a topic. A later topic with the same name has another one."""
    return f"{topic}/{topic_id.hex()}/"


class StoredTopic(NamedTuple):
    """What is needed to create a topic again in an empty cluster: the content of ``TOPIC/TOPIC ID/topic.json``."""

    partitions: int
    replicas: int
    config: Mapping[str, str]

    def encode(self) -> bytes:
        """The content of the object."""
        return json.dumps({"version": _VERSION, **self._asdict()}, default=dict, sort_keys=True).encode()

    @classmethod
    def decode(cls, name: str, data: bytes) -> StoredTopic:
        """Read the content of an object. Raises StoreError."""
        try:
            content = json.loads(data)
            version = content["version"]
            if version == _VERSION:
                return cls(int(content["partitions"]), int(content["replicas"]), dict(content["config"]))
        except (ValueError, KeyError, TypeError) as error:
            raise StoreError(f"{name} is damaged: {error!r}") from None
        raise StoreError(f"{name} has version {version!r}, and this Corral reads only {_VERSION}: use a newer Corral")


class StoredSegment(NamedTuple):
    """A segment in the store, as its name says."""

    first_offset: int
    end_offset: int
    """The offset after the last record."""
    largest_timestamp: int
    epoch: int
    """The leader epoch of the last record."""
    broker_id: int
    """The broker that has copied it."""
    token: str
    """Tells two copies of the same records apart."""
    size: int
    modified_ms: int
    is_obsolete: bool = False
    is_lost: bool = False
    """Whether the store has the description, but not the records."""
    is_superseded: bool = False

    @property
    def generation(self) -> int:
        """See :mod:`~corral.kafka.tiers.generations`."""
        return int(self.token.partition("-g")[2] or 0)

    @property
    def name(self) -> str:
        return segment_name(*self[:6])

    @property
    def has_checked_timestamps(self) -> bool:
        """Whether the timestamps in the name and the description are right. Otherwise they can be too low."""
        return self.token.startswith(_CHECKED)

    @property
    def newest_ms(self) -> int:
        """The time by which retention goes. If the records' own one is not known, it is that of the upload."""
        if self.has_checked_timestamps and self.largest_timestamp >= 0:
            return self.largest_timestamp
        return max(self.largest_timestamp, self.modified_ms)


def segment_name(
    first_offset: int, end_offset: int, largest_timestamp: int, epoch: int, broker_id: int, token: str
) -> str:
    """The names of the objects of a segment, without folder and ending."""
    return f"{first_offset:020d}-{end_offset:020d}-t{largest_timestamp}-e{epoch}-b{broker_id}-{token}"


class StartMark(NamedTuple):
    """Says that the records before an offset are deleted."""

    offset: int
    generation: int
    is_exact: bool
    """Whether the log begins there. Earlier versions wrote empty marks, and only for DeleteRecords."""


@dataclass(frozen=True, slots=True)
class Contents:
    """What the store has of a partition."""

    segments: list[StoredSegment]
    """By their first offsets."""
    obsolete: list[StoredSegment]
    starts: list[StartMark]
    unfinished: list[tuple[StoredObject, int]]
    """Objects that are not needed, such as those of interrupted copies. Each comes with the broker that wrote it."""
    bases: dict[int, dict[int, int]]
    """For each generation that is or continues a branch: up to which offset each earlier generation counts."""

    @property
    def generations(self) -> set[int]:
        """Those that have segments or a start."""
        return {segment.generation for segment in self.segments} | {mark.generation for mark in self.starts}


def read_names(folder: str, objects: Iterable[StoredObject]) -> Contents:
    """Sort out the objects of a partition."""
    starts = []
    bases: dict[int, dict[int, int]] = {}
    found: dict[str, dict[str, tuple[StoredObject, re.Match[str]]]] = {}
    for each in objects:
        name = each.name.removeprefix(folder)
        match = _NAME.fullmatch(name)
        if match is not None:
            ending = match["ending"]
            found.setdefault(name.removesuffix(ending), {})[ending] = each, match
        elif (of_start := _START_NAME.fullmatch(name)) is not None:
            starts.append(StartMark(int(of_start[1]), int(of_start[2] or 0), each.size > 0))
        elif (of_base := _BASE_NAME.fullmatch(name)) is not None:
            end, parent, generation = map(int, of_base.groups())
            ends = bases.setdefault(generation, {})
            # An unclean election can lower it.
            ends[parent] = min(end, ends.get(parent, end))
    segments = []
    unfinished = []
    for parts in found.values():
        if DESCRIPTION not in parts:
            unfinished += [(each, int(match["broker"])) for each, match in parts.values()]
            continue
        description, match = parts[DESCRIPTION]
        records = parts.get(RECORDS)
        segments.append(
            StoredSegment(
                int(match["first"]),
                int(match["end"]),
                int(match["timestamp"]),
                int(match["epoch"]),
                int(match["broker"]),
                match["token"],
                records[0].size if records else 0,
                description.modified_ms,
                is_obsolete=OBSOLETE in parts,
                is_lost=records is None,
                is_superseded=SUPERSEDED in parts,
            )
        )
    # Of two copies of the same records, the one that can be read comes last, and is found first.
    segments.sort(key=lambda each: (each.first_offset, not each.is_lost, each.end_offset))
    return Contents(
        [each for each in segments if not each.is_obsolete],
        [each for each in segments if each.is_obsolete],
        sorted(starts),
        unfinished,
        bases,
    )


class Piece(NamedTuple):
    """Whole batches that are read from the store at once."""

    first_offset: int
    position: int
    """Where it begins in the object."""
    largest_timestamp: int
    """No record up to the end of the piece is newer."""
    crc: int
    """CRC-32C of its bytes."""


@dataclass(frozen=True, slots=True)
class Description:
    """What is inside a segment."""

    size: int
    pieces: Sequence[Piece]
    epochs: Sequence[tuple[int, int]]
    """The leader epochs of the log up to the end of the segment, with their first offsets."""
    aborted: Sequence[AbortedTransaction]
    """The aborted transactions that have records in the segment."""

    def piece_at(self, offset: int) -> int:
        """The number of the piece that has an offset."""
        return max(bisect_right(self.pieces, offset, key=lambda piece: piece.first_offset) - 1, 0)

    def extent(self, number: int) -> tuple[int, int]:
        """Position and size of a piece."""
        start = self.pieces[number].position
        end = self.pieces[number + 1].position if number + 1 < len(self.pieces) else self.size
        return start, end - start

    def encode(self) -> bytes:
        """The content of the object."""
        return json.dumps(
            {
                "version": _VERSION,
                "size": self.size,
                "pieces": self.pieces,
                "leader_epochs": self.epochs,
                "aborted_transactions": self.aborted,
            }
        ).encode()

    @classmethod
    def decode(cls, name: str, data: bytes) -> Description:
        """Read the content of an object. Raises StoreError."""
        try:
            content = json.loads(data)
            version = content["version"]
            if version == _VERSION:
                return cls(
                    content["size"],
                    [Piece(*each) for each in content["pieces"]],
                    [(epoch, start) for epoch, start in content["leader_epochs"]],
                    [AbortedTransaction(*each) for each in content["aborted_transactions"]],
                )
        except (ValueError, KeyError, TypeError) as error:
            raise StoreError(f"{name} is damaged: {error!r}") from None
        raise StoreError(f"{name} was written by a newer version of Corral")
