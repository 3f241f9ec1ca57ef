"""The applications that a random operator moves, and the plain model of what they have written and read.

Each record has its own number, which is also its time. The model reads whole logs, and knows nothing of checkpoints.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.group_offsets import GroupOffset, alter_group_offsets, fetch_group_offsets
from corral.kafka.admin.groups import Group, GroupType
from corral.kafka.admin.topics import NewTopic
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.simulation.move.invariants import Invariant, number_of, require
from corral.simulation.world.computer import EPOCH_MS

if TYPE_CHECKING:
    from collections.abc import Mapping
    from random import Random

    from corral.simulation.move.applications import Applications

ORDERS: Final = "orders"
PRICES: Final = "prices"
SCHEMAS: Final = "_schemas"
TOPICS: Final = {
    ORDERS: NewTopic(2, 1, {}),
    # The segments stay open, so compaction removes nothing that the model needs to see.
    PRICES: NewTopic(1, 1, {"cleanup.policy": "compact"}),
    SCHEMAS: NewTopic(1, 1, {"cleanup.policy": "compact"}),
}
PARTITIONS: Final = (TopicPartition(ORDERS, 0), TopicPartition(ORDERS, 1), TopicPartition(PRICES, 0))
REGISTRY: Final = TopicPartition(SCHEMAS, 0)
_FIRST_KEY: Final = 1 << 24
"""Keys are numbers of 8 bytes that begin as a frame with the schema id 1 does."""
_KEYS: Final = 4


class Written(NamedTuple):
    """What the model knows about a record."""

    cluster: Applications
    partition: TopicPartition
    key: bytes
    schema: str | None
    is_tombstone: bool


def schema_text(name: str) -> str:
    """All these schemas have the same encoding, so a consumer does not notice a wrong one."""
    fields = [{"name": f"{name}_{field}", "type": "long"} for field in ("number", "cents")]
    return json.dumps({"type": "record", "name": name, "fields": fields})


async def read_log(cluster: Applications, partition: TopicPartition) -> list[Record]:
    """The committed records; none if the partition does not exist."""
    return await cluster.read(partition) if await cluster.has(partition) else []


async def read_registry(cluster: Applications) -> list[dict[str, str | int]]:
    """The versions in a cluster's registry. Raises ViolationError if they contradict each other."""
    rows = [json.loads(record.value or b"") for record in await read_log(cluster, REGISTRY)]
    for unique, meaning in ((("id",), "schema"), (("subject", "version"), "id")):
        pairs = {(*(row[name] for name in unique), row[meaning]) for row in rows}
        require(len({pair[:-1] for pair in pairs}) == len(pairs), Invariant.REGISTRY, f"{SCHEMAS} has {rows}")
    return rows


async def register(cluster: Applications, subject: str, text: str, time_ms: int) -> int:
    """The id of a schema, as a registry on this cluster gives it out."""
    rows = await read_registry(cluster)
    number = next(
        (row["id"] for row in rows if row["schema"] == text), max((int(row["id"]) for row in rows), default=0) + 1
    )
    if not any((row["subject"], row["id"]) == (subject, number) for row in rows):
        version = max((int(row["version"]) for row in rows if row["subject"] == subject), default=0) + 1
        key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}
        value = {"subject": subject, "version": version, "id": number, "schema": text, "deleted": False}
        encoded = [json.dumps(each, separators=(",", ":")).encode() for each in (key, value)]
        await cluster.produce(REGISTRY, [Record(0, time_ms, encoded[0], encoded[1])])
    return int(number)


def schema_id_of(record: Record) -> int:
    """From the header, or else from the prefix of the value."""
    frame = dict(record.headers).get("__value_schema_id") or record.value or b""
    return int.from_bytes(frame[1:5])


@dataclass(slots=True)
class Ledger:
    """All records that producers have written, by their numbers."""

    rng: Random
    records: list[Written] = field(default_factory=list)

    async def write(self, cluster: Applications, partition: TopicPartition, schema: tuple[int, str] | None) -> None:
        """Write one batch, with the id and the text of a schema."""
        rng, batch = self.rng, []
        for _ in range(rng.randint(1, 3)):
            number, key = len(self.records), (_FIRST_KEY + rng.randrange(_KEYS)).to_bytes(8)
            headers: list[tuple[str, bytes | None]] = [("n", b"%d" % number)]
            value: bytes | None = bytes([number % 64 * 2, number // 64 % 64 * 2])
            if partition.topic == PRICES and rng.random() < 0.2:
                value = None
            elif schema is not None and rng.random() < 0.2:
                headers.append(("__value_schema_id", schema[0].to_bytes(5)))
            elif schema is not None:
                value = schema[0].to_bytes(5) + (value or b"")
            text = None if schema is None or value is None else schema[1]
            self.records.append(Written(cluster, partition, key, text, value is None))
            batch.append(Record(0, EPOCH_MS + number, key, value, tuple(headers)))
        await cluster.produce(partition, batch)


@dataclass(slots=True)
class Reader:
    """The consumer of a group. It commits only where it has an offset, and has ``auto.offset.reset=latest``."""

    name: str
    cluster: Applications
    seen: set[int] = field(default_factory=set)
    given_up: set[int] = field(default_factory=set)
    """The records that a cutover has said it skips."""
    repeating: set[int] = field(default_factory=set)
    """Those that a command has said it reads again."""

    async def offsets(self, cluster: Applications) -> dict[TopicPartition, int]:
        stored = (await fetch_group_offsets(cluster.client, [Group(self.name, GroupType.CLASSIC)])).complete()
        return {partition: row.offset for partition, row in stored[self.name].items()}

    async def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        rows = {partition: GroupOffset(offset, "") for partition, offset in offsets.items()}
        if rows:
            (await alter_group_offsets(self.cluster.client, Group(self.name, GroupType.CLASSIC), rows)).complete()

    async def consume(self, rng: Random) -> None:
        """Read some records of each partition."""
        offsets = {}
        for partition, offset in sorted((await self.offsets(self.cluster)).items()):
            unread = [record for record in await read_log(self.cluster, partition) if record.offset >= offset]
            if taken := unread[: rng.choice((0, 1, 3, 100))]:
                self.seen.update(map(number_of, taken))
                offsets[partition] = taken[-1].offset + 1
        await self.commit(offsets)

    async def unread(self, cluster: Applications) -> dict[TopicPartition, tuple[set[int], set[int] | None]]:
        """All records of each partition, and those that it gets from its offset on; None without an offset."""
        offsets, found = await self.offsets(cluster), {}
        for partition in PARTITIONS:
            log, offset = await read_log(cluster, partition), offsets.get(partition)
            ahead = None if offset is None else {number_of(record) for record in log if record.offset >= offset}
            found[partition] = {*map(number_of, log)}, ahead
        return found
