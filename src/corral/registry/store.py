"""Keeps a catalog equal to the topic, and appends changes that were decided on all earlier records.

Time and network are those of the event loop, so it runs in the simulator. See docs/internals/registry.md.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.admin.offsets import list_offsets
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError, UnavailableError
from corral.kafka.client.reading.events import AnotherLogError
from corral.kafka.client.reading.fetch import Fetcher, ReadOptions
from corral.kafka.client.reading.probes import find_leaders
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.registry.catalog import Catalog
from corral.registry.errors import Code, RegistryError
from corral.registry.topic import TRANSACTIONS_HINT, check_topic, create_if_missing
from corral.registry.writer import Writer
from corral.system import timeouts
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from random import Random

    from corral.kafka.client.reading.cursor import Cursor
    from corral.kafka.client.reading.fetch import Chunk, Fetched
    from corral.kafka.records.batch import Record
    from corral.registry.config import RegistryConfig
    from corral.registry.records import Change
    from corral.system.clock import Clock

log = logging.getLogger(__name__)

T = TypeVar("T")

_QUIET_S: Final = 3.0
"""A shorter problem, such as an election, is not logged."""
_REMINDER_S: Final = 60.0
_FENCED: Final = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_TXN_STATE)
_FENCED_PAUSES_S: Final = (0.05, 8.0)
"""A new attempt fences the other writer in turn. On slow brokers neither commits unless a pause outlasts a write."""
_FETCH_BYTES: Final = 1 << 20
_BATCH_RECORDS: Final = 500
"""That many tombstones fit into Kafka's default message size."""


class Store:
    """One instance's view of the topic."""

    def __init__(self, config: RegistryConfig, clock: Clock, rng: Random) -> None:
        self.catalog = Catalog()
        self.loaded = asyncio.Event()
        """Set once the topic has been read to its end."""
        self.problem: str | None = None
        """Why the topic cannot be read at the moment."""
        self.cluster_id = ""
        self._config = config
        self._clock = clock
        self._rng = rng
        self._partition = TopicPartition(config.topic, 0)
        # A broker responds in order, and both fetches and writes can wait there.
        self._fetching, self._asking, self._writing = (
            KafkaClient(config.kafka, "corral-registry", timeout_s=timeouts.request_s(), retry_s=0, rng=rng)
            for _ in range(3)
        )
        self._writer = Writer(self._writing, self._partition)
        self._write_lock = asyncio.Lock()
        self._position = -1
        """The catalog has all records before this offset. Negative while the topic is loaded."""
        self._advanced = asyncio.Event()
        self._own_offsets: dict[int, bool] = {}
        """Where the attempts of the current write begin, and whether each was read back as committed."""
        self._write_problem: str | None = None
        self._refresh_after_s = 0.0
        self._warn_at_s = math.inf
        self._backoff = self._fetching.backoff(math.inf)

    async def run(self) -> None:
        """Follow the topic until cancelled. Raises ClientError if the first loading fails for good."""
        config = self._config
        try:
            while True:
                try:
                    # A topic that vanishes later is not replaced by an empty one, which would start with id 1.
                    if not self.loaded.is_set():
                        await create_if_missing(
                            self._fetching, config.topic, config.replication_factor, self._writer.transactional_id
                        )
                    await check_topic(self._fetching, config.topic)
                    self.cluster_id = (await self._fetching.metadata()).cluster_id or ""
                    await self._follow()
                except AnotherLogError as error:
                    self._position = -1
                    self._own_offsets.clear()
                    log.warning("%s; schemas may be lost. Changes wait until the topic has been read again", error)
                except ClientError as error:
                    await self._pause_after(error)
        finally:
            for client in (self._fetching, self._asking, self._writing):
                client.close()

    async def _pause_after(self, error: ClientError) -> None:
        if not (self.loaded.is_set() or _is_transient(error)):
            raise error
        now_s = self._clock.monotonic_s()
        self.problem, self._warn_at_s = str(error), self._warn_at_s if self.problem else now_s + _QUIET_S
        if now_s >= self._warn_at_s:
            self._warn_at_s = now_s + _REMINDER_S
            log.warning("waiting for the topic %s: %s", self._config.topic, error)
        self._fetching.invalidate()
        await asyncio.sleep(self._backoff.next())

    async def _follow(self) -> None:
        """Read one log from its start. Clients see the former catalog until the new one is complete."""
        catalog, end = Catalog(self.catalog.max_id), await self._stable_end()
        fetcher = Fetcher(self._fetching, _unpack, ReadOptions(partition_bytes=_FETCH_BYTES))
        cursor, reported = fetcher.cursor(self._partition, 0), 0
        while True:
            for chunk in await self._fetch(fetcher, cursor):
                self._apply(catalog, chunk)
            if cursor.position >= end:
                self.catalog, self._position = catalog, cursor.position
                self.loaded.set()
                self._advanced.set()
                if reported != (reported := catalog.skipped.total()):
                    for reason, count in catalog.skipped.items():
                        log.warning("%d records of %s are not served: %s", count, self._config.topic, reason)

    async def _fetch(self, fetcher: Fetcher[tuple[Record, bool]], cursor: Cursor) -> list[Chunk[tuple[Record, bool]]]:
        while True:
            try:
                (leader,) = await find_leaders(self._fetching, [cursor], asyncio.get_running_loop().time())
                chunks = await fetcher.fetch(leader, [cursor])
            except AnotherLogError:
                raise
            except ClientError as error:
                await self._pause_after(error)
            else:
                self.problem, self._refresh_after_s = None, 0.0
                self._backoff.reset()
                return chunks

    def _apply(self, catalog: Catalog, chunk: Chunk[tuple[Record, bool]]) -> None:
        if chunk.deleted:
            log.warning("%s begins at offset %d; schemas before it are lost", self._partition, chunk.deleted.stop)
        for record, is_committed in chunk.batches:
            if not is_committed:
                catalog.reserve_id(record.value)
                continue
            catalog.apply(record.key, record.value)
            if record.offset in self._own_offsets:
                self._own_offsets[record.offset] = True

    async def _stable_end(self) -> int:
        ends, errors = (await list_offsets(self._asking, [self._partition], LATEST, read_committed=True)).split()
        if errors:
            self._asking.invalidate()
            raise errors[self._partition]
        return ends[self._partition]

    async def _read_up_to(self, offset: int) -> None:
        while self._position < offset:
            self._advanced.clear()
            await self._advanced.wait()

    async def _catch_up(self) -> None:
        await self._read_up_to(await self._stable_end())

    async def refresh(self) -> bool:
        """Read what other instances have written, if the brokers respond promptly. Returns whether they did."""
        if self._clock.monotonic_s() >= self._refresh_after_s:
            with contextlib.suppress(TimeoutError, ClientError):
                # After this time the read is served from memory.
                async with asyncio.timeout(timeouts.probe_s()):
                    await self._catch_up()
                return True
            self._refresh_after_s = self._clock.monotonic_s() + _REMINDER_S
        return False

    async def sync(self) -> None:
        """Read all changes that any instance has acknowledged. Raises RegistryError."""
        async with self._deadline():
            await self._retry(self._catch_up)

    async def write(self, decide: Callable[[], Awaitable[tuple[Sequence[Change], T]]]) -> T:
        """Commit what ``decide`` makes of the catalog, and return its result. Raises RegistryError.

        ``decide`` is called again whenever another record comes first.
        """
        if not self._config.may_write:
            raise RegistryError(Code.NOT_PERMITTED, "This instance only reads, because leader.eligibility is false")
        results: dict[int, T] = {}

        async def attempt() -> T:
            if results and not self._writer.is_open:
                # The outcome of an earlier attempt is unknown, and a new epoch settles it.
                await self._writer.open()
            await self._catch_up()
            for offset, is_committed in self._own_offsets.items():
                if is_committed:
                    return results[offset]
            basis = self.catalog, self.catalog.revision
            changes, result = await decide()
            changes = self.catalog.with_all_tombstones(changes)
            if not changes:
                return result
            if not self._writer.is_open:
                await self._writer.open()
                await self._catch_up()
            await self._writer.begin()
            offset = await self._append(changes, basis)
            results[offset], self._own_offsets[offset] = result, False
            await self._writer.commit()
            await self._read_up_to(offset + len(changes))
            if not self._own_offsets.get(offset):
                raise UnavailableError("the committed records are not in the topic")
            return result

        async with self._deadline(), self._write_lock:
            self._own_offsets.clear()
            return await self._retry(attempt)

    async def _append(self, changes: Sequence[Change], basis: tuple[Catalog, int]) -> int:
        """The offsets prove that no record lies between those that the decision has seen and its own."""
        first = self._position
        _require_unchanged(first >= 0 and basis == (self.catalog, self.catalog.revision))
        for start in range(0, len(changes), _BATCH_RECORDS):
            offset = await self._writer.append(changes[start : start + _BATCH_RECORDS], self._clock.wall_ms())
            _require_unchanged(offset == first + start)
        return offset - start

    async def _retry(self, attempt: Callable[[], Awaitable[T]]) -> T:
        backoff = self._writing.backoff(math.inf)
        fenced = Backoff(*_FENCED_PAUSES_S, self._rng, clock=self._clock.monotonic_s)
        while True:
            try:
                result = await attempt()
            except ClientError as error:
                if not _is_transient(error):
                    raise
                hint = TRANSACTIONS_HINT if error.code == ErrorCode.COORDINATOR_NOT_AVAILABLE else ""
                self._write_problem = f"{error}{hint}"
                self._writing.invalidate(error.code)
                await asyncio.sleep((fenced if error.code in _FENCED else backoff).next())
            else:
                self._write_problem = None
                return result

    @contextlib.asynccontextmanager
    async def _deadline(self) -> AsyncIterator[None]:
        topic = self._config.topic
        try:
            async with asyncio.timeout(self._config.timeout_s):
                yield
        except TimeoutError:
            reason = self.problem or self._write_problem or "the brokers do not respond"
            raise RegistryError(Code.TIMEOUT, f"Timed out waiting for the topic {topic}: {reason}") from None
        except ClientError as error:
            if error.code in (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE):
                raise RegistryError(Code.SCHEMA_TOO_LARGE, f"The schema exceeds max.message.bytes of {topic}") from None
            message = f"Cannot use the topic {topic} with the transactional id {self._writer.transactional_id}: {error}"
            raise RegistryError(Code.STORE_FAILED, message) from None


def _require_unchanged(is_unchanged: bool) -> None:
    if not is_unchanged:
        raise UnavailableError("another program writes to the topic")


def _is_transient(error: ClientError) -> bool:
    """Brokers learn of a new topic at different times."""
    return error.is_retriable or error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


async def _unpack(fetched: Fetched) -> list[tuple[Record, bool]]:
    """Each record, and whether it is committed."""
    records = [(record, True) for _, batch in fetched.decode() for record in batch]
    if fetched.aborted:
        committed = {record.offset for record, _ in records}
        batches = (batch for header, batch in fetched.decode(only_committed=False) if not header.is_control)
        records += [(record, False) for batch in batches for record in batch if record.offset not in committed]
    return records
