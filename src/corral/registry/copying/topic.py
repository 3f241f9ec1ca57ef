"""Reads and extends the topic of a registry, whether that registry runs or not."""

from __future__ import annotations

import logging
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING

from corral.kafka.admin.offsets import list_offsets
from corral.kafka.admin.topics import NewTopic
from corral.kafka.client.errors import BrokerError, ClientError, UnavailableError
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import committed_records, read_chunks
from corral.kafka.copying.errors import REFUSED, CopyError
from corral.kafka.copying.inventory import create_topics, read_cluster
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.kafka.records.batch import Record, build_batch
from corral.registry.copying.known import Schemas
from corral.registry.copying.meaning import find_collision
from corral.registry.copying.repairs import Repairs
from corral.registry.topic import topic_configs
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from corral.kafka.copying.client import CopyClient
    from corral.registry.copying.checking import Findings, SchemaCheck
    from corral.registry.copying.sightings import Sightings, Use

log = logging.getLogger("corral.move")


class SchemasTopic:
    """The topic in one cluster. Methods raise ClientError, CopyError."""

    def __init__(self, client: CopyClient, name: str, *, registers: bool = False) -> None:
        """``registers``: the command may add schemas, and so has to repair those that it has added."""
        self.schemas = Schemas(f"{name} at {client.address}")
        self.exists = False
        self._client = client
        self._partition = TopicPartition(name, 0)
        self._position = 0
        self._is_refused = False
        self._repairs = Repairs(self.schemas) if registers else None

    async def refresh(self) -> None:
        """Read the new records. A topic that this user may not read counts as empty."""
        await self._client.retry(self._refresh)

    async def _refresh(self) -> None:
        client, partition = self._client, self._partition
        if self.exists:
            ends, _ = (await list_offsets(client, [partition], LATEST, read_committed=True, retry_s=0)).split()
            if ends.get(partition) == self._position:
                return
            # A topic may only seem deleted, as while a broker starts. So only a shorter one replaces what is known.
            if ends.get(partition, self._position) < self._position:
                self._position = 0
                self.schemas.clear()
                self._repairs = self._repairs and Repairs(self.schemas)
        (topic,) = (await client.metadata([partition.topic])).topics
        self.exists = topic.error_code not in (
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        )
        if not self.exists:
            return
        try:
            async with aclosing(
                read_chunks(client, partition, self._position, committed_records, ReadOptions())
            ) as chunks:
                async for chunk in chunks:
                    for record in chunk.batches:
                        self.schemas.apply(record.key, record.value)
                        if self._repairs is not None:
                            self._repairs.apply(record)
                    self._position = chunk.position
        except ClientError as error:
            if error.code != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise
            if not self._is_refused:
                log.warning("the schemas in %s are not known: this user lacks the ACL Read", self.schemas.place)
            self.exists, self._is_refused = False, True

    async def register(self, findings: Findings) -> None:
        """Append the records of these findings, and read them back.

        A registry reads them as those of another instance. If it has given out the same id or version at that moment,
        further records put its own schema back, and this fails.
        """
        client, (name, _) = self._client, self._partition
        if self._is_refused:
            raise CopyError(f"cannot register schemas in {self.schemas.place}: this user lacks the ACL Read")
        if not self.exists:
            replicas = min(3, len((await read_cluster(client)).brokers))
            await create_topics(client, {name: NewTopic(1, replicas, topic_configs(replicas))})
        await self._write([change] for change in findings.changes)
        if await self.repair():
            raise CopyError(f"another client has registered a schema in {self.schemas.place} meanwhile: try again")
        for added in findings.added:
            log.info("registered in %s: %s", self.schemas.place, added)

    @property
    def needs_repair(self) -> bool:
        """Whether a registration of this command or an earlier one has collided with one of the registry."""
        return self._repairs is not None and bool(self._repairs.find())

    async def repair(self) -> bool:
        """Undo such registrations. Returns whether there were any."""
        if self._repairs is None or not (changes := self._repairs.find()):
            return False
        await self._write([[Record(0, 0, *change) for change in changes]])
        log.warning(
            "schemas that --register-schemas has added to %s are removed, because its registry has given out the same"
            " id or version. Consumers may misread records that were copied with them",
            self.schemas.place,
        )
        return True

    async def _write(self, batches: Iterable[list[Record]]) -> None:
        client = self._client

        async def append(batch: bytearray, _: CopyClient) -> int:
            result = await client.produce(self._partition, batch)
            if result.error_code:
                error = CopyError if result.error_code in REFUSED else UnavailableError
                raise error(f"cannot register schemas in {self.schemas.place}: {BrokerError(result.error_code)}")
            return result.base_offset

        async def read_back(last: int) -> None:
            await self._refresh()
            if self._position <= last:
                raise UnavailableError(f"an open transaction hides the new records of {self.schemas.place}")

        last = -1
        for records in batches:
            now_ms = client.wall_ms()
            batch = build_batch(each._replace(offset=index, timestamp=now_ms) for index, each in enumerate(records))
            last = await client.call(partial(append, bytearray(batch)))
        await client.retry(partial(read_back, last))


async def judge(client: CopyClient, check: SchemaCheck, sightings: Sightings) -> Findings:
    """As :meth:`SchemaCheck.judge`, while the event loop goes on. Raises ClientError, CopyError."""
    results: list[Findings] = []
    await _aside(client, lambda: results.append(check.judge(sightings)))
    return results[0]


async def recheck(client: CopyClient, check: SchemaCheck, uses: Iterable[Use]) -> Findings:
    """As :meth:`SchemaCheck.recheck`, while the event loop goes on. Raises ClientError, CopyError."""
    results: list[Findings] = []
    await _aside(client, lambda: results.append(check.recheck(uses)))
    return results[0]


async def judge_and_register(
    client: CopyClient, check: SchemaCheck, sightings: Sightings, target: SchemasTopic
) -> Findings:
    """Register what is missing, and compare again. Raises ClientError, CopyError."""
    findings = await judge(client, check, sightings)
    if findings.changes:
        await target.register(findings)
        again = await judge(client, check, sightings)
        if again.changes:
            raise CopyError(f"another client has replaced the new schemas in {target.schemas.place}: try again")
        findings.errors |= again.errors
    return findings


async def read_collision(client: CopyClient, source: Schemas, target: Schemas) -> str | None:
    """As :func:`find_collision`, while the event loop goes on. Raises ClientError, CopyError."""
    results: list[str | None] = [None]
    if (source.is_known or source.removed) and target.is_known:
        await _aside(client, lambda: results.append(find_collision(source, target)))
    return results[-1]


async def _aside(client: CopyClient, job: Callable[[], object]) -> None:
    try:
        await client.machine.run_aside(job)
    except SchemaError as error:
        raise CopyError(f"cannot compare the schemas: {error}") from None
