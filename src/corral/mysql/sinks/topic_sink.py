"""Records in topics, exactly once for consumers that read only what is committed."""

from __future__ import annotations

import json
import logging
import threading
import time
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException
from confluent_kafka import TopicPartition as Assignment

from corral.kafka.admin.cluster import describe_cluster, describe_topics
from corral.kafka.admin.offsets import list_offsets
from corral.kafka.admin.topics import NewTopic, create_topics, wait_for_leaders
from corral.kafka.client.blocking import run_blocking
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import JAVA_PARTITIONER, make_consumer, make_producer
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.mysql.binlog.positions import Position
from corral.mysql.errors import ReplicationError, UnreachableError, check_version
from corral.mysql.schema.selection import TableName
from corral.mysql.sinks.base import Checkpoint
from corral.mysql.sinks.connect_schemas import ConnectSchemas, heartbeat_record
from corral.mysql.sinks.records import RecordSink, SentTypes, tables_from_json, tables_to_json
from corral.mysql.sinks.topic_clients import (
    CLIENT_ID,
    check_acls,
    check_positions,
    check_topics,
    client_properties,
    heartbeat_topic,
    notices_topic,
    positions_topic,
    table_of_topic,
    topic_name,
)
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.mysql.findings import Finding
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.base import SinkContext
    from corral.mysql.sinks.change_records import Record, RecordEncoder

log = logging.getLogger("corral.replicator")

_LIMIT_S: Final = 30.0
_ABORT_S: Final = 5.0
_FULL_S: Final = 1.0
"""A transaction of the broker takes further transactions of the source for this long."""
_VERSION: Final = 1
"""Of what a task stores in the topic of the positions. It is in a record of its own, which older versions pass over."""
_PARTITIONER, _UNVERSIONED_PARTITIONER = JAVA_PARTITIONER, "consistent_random"
"""Java's, which Debezium uses, and librdkafka's. A task keeps its first one, or its keys would move."""
_TIMEOUTS_MS: Final = (900_000, 60_000)
"""For transactions: the most that brokers allow by default, and the clients' default for brokers that allow less."""
_DELIVERY_MS: Final = 60_000
_LINGER_MS: Final = 100
"""Fewer requests cost the brokers less. It delays nothing, because each commit flushes."""
_TRUNCATED: Final = "__corral.truncated.partition"
"""The header of a truncate record of which each partition has a copy. Its value is the number of the partition."""
_PURGED: Final = (KafkaError._PURGE_QUEUE, KafkaError._PURGE_INFLIGHT)
"""The errors of records that were dropped because their transaction had failed."""
_QUEUED_BYTES: Final = 8 * 1024 * 1024
"""About this much waits for the brokers at most. A limit of librdkafka would also refuse a single larger record."""


class TopicSink(RecordSink):
    """Writes records to the topics ``PREFIX.DATABASE.TABLE``.

    Records and position are in one transaction of the broker. The position is the last record of the task in the topic
    ``PREFIX.positions``. Its transactional id is that of the task, so a new runner ends the transactions of the one
    before.
    """

    needs_each_checkpoint = False
    takes_batches = True

    def __init__(self, context: SinkContext) -> None:
        super().__init__(context)
        task, topics = context.settings.name, context.settings.topics
        assert topics is not None
        self._topics = topics
        self._schemas: dict[TableName, tuple[RecordEncoder | None, ConnectSchemas]] = {}
        self._heartbeat_due_s = 0.0
        self.idle_commit_s = min(self.idle_commit_s, topics.heartbeat_s or self.idle_commit_s)
        self._prefix = topics.prefix
        self._name = task
        self._positions = positions_topic(topics.prefix)
        self._notes = context.notes
        self._existing: set[str] = set()
        """The topics that need not be created."""
        self._metadata_key = json.dumps({"task": task}).encode()
        self._connection_error = ""
        """The last one that librdkafka has reported. A failed call only reports its timeout."""
        self._kept: dict[str, list[bytes]] = {}
        """The rows of prepared transactions. They are in the topic of the positions, too."""
        self._metadata: dict[str, Any] = {}
        self._tables: dict[str, TableName] = {}
        """The table of each topic."""
        self._topic_names: dict[TableName, str] = {}
        self._noted: set[str] = set()
        """The keys of the notices in the open transaction. A consumer may have passed over an earlier one."""
        self._can_notify: dict[str, bool] = {}
        """For each topic that was due a notice, whether the brokers allow it."""
        self._owner = threading.get_ident()
        self._is_open = False
        self._opened = 0.0
        self._timeout_ms = 0
        self._queued_bytes = 0
        self._error: tuple[KafkaError, str] | None = None
        """The first record that was not delivered: why, and its topic."""

    @staticmethod
    def check(settings: TaskSettings, tables: list[TableName]) -> Iterator[Finding]:
        assert settings.topics is not None
        targets, transactional_id = list(map(settings.selection.target, tables)), _transactional_id(settings.name)
        producer = {
            "transactional.id": transactional_id,
            "transaction.timeout.ms": _TIMEOUTS_MS[0],
            "enable.idempotence": True,
        }
        findings = list(check_topics(settings.topics, targets, producer))
        yield from findings
        if not any(finding.is_error for finding in findings):
            yield from check_acls(settings.topics, transactional_id, targets)
            yield from check_positions(settings.topics)

    def open(self) -> None:
        with self._explained():
            self._properties = client_properties(self._topics)
            # This names a wrong address or password at once, where librdkafka would wait for its timeout.
            cluster = run_blocking(KafkaClient(self._properties, CLIENT_ID, fail_fast=True), describe_cluster)
            self._existing = set(cluster.topics)
            self._partitioner = _PARTITIONER
            self._take_over()
            is_new = self.checkpoint.position is None
            wanted = _PARTITIONER if is_new else self._metadata.get("partitioner", _UNVERSIONED_PARTITIONER)
            self._has_old_keys = wanted == _UNVERSIONED_PARTITIONER and not self._topics.schemas
            if wanted != self._partitioner:
                self._partitioner = wanted
                self._take_over()

    def start(self, position: Position, *, is_new: bool) -> None:
        super().start(position, is_new=is_new)
        if self.checkpoint.position is None and self._notes is not None and self._notes.read() == self._note:
            self._begin_again(is_new=is_new)
        sent = [name for name, types in self._sent_types.items() if types.columns and self._selection.has(name)]
        for name in sent if self._settings.first_copy else ():
            # The topic was deleted, or ``rename`` has changed.
            target = self._selection.target(name)
            is_missing = topic_name(self._prefix, target) not in self._existing and not self.has_records(target)
            if is_missing and self._source.schema(name) is not None:
                self.restart_snapshot(name)

    @property
    def _note(self) -> str:
        """Tells later runs that the topic of the positions has had a checkpoint of the task."""
        return json.dumps({"positions": self._positions})

    def _begin_again(self, *, is_new: bool) -> None:
        """The checkpoint is lost. A snapshot does not tell of the rows that were deleted since."""
        tables = self._source.tables(self._selection)
        if not is_new:
            for name in tables:
                self.note_skipped(name)
        elif not self._settings.first_copy or any(self.has_records(self._selection.target(name)) for name in tables):
            raise ReplicationError(
                f"the topic {self._positions} has lost the position of the task: `task rewind` to a position whose"
                " changes the topics have, or begin anew with another prefix"
            )

    def _take_over(self) -> None:
        """Fence the runner before, and read what it has committed."""
        for timeout_ms in _TIMEOUTS_MS:
            self._timeout_ms = int(self._properties.tuning.get("transaction.timeout.ms", timeout_ms))
            defaults = {
                "transaction.timeout.ms": timeout_ms,
                "delivery.timeout.ms": min(self._timeout_ms, _DELIVERY_MS),
                "partitioner": self._partitioner,
                "linger.ms": _LINGER_MS,
            }
            required = {
                "transactional.id": _transactional_id(self._name),
                "error_cb": self._note_error,
                "on_delivery": self._delivered,
                "delivery.report.only.error": True,
            }
            self._producer = make_producer(self._properties, defaults, required)
            try:
                self._producer.init_transactions(_LIMIT_S)
                break
            except KafkaException as error:
                self._poll_errors()
                if error.args[0].code() != KafkaError.INVALID_TRANSACTION_TIMEOUT or timeout_ms == _TIMEOUTS_MS[-1]:
                    raise
        end = run_blocking(KafkaClient(self._properties, CLIENT_ID), self._end_of_positions)
        self.checkpoint = self._reached = self._read_checkpoint(end)

    def _note_error(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._connection_error = error.str()

    def _poll_errors(self) -> None:
        """Run the callbacks that tell why a call has failed. A fatal error is raised once more there."""
        try:
            with suppress(SystemError):
                self._producer.poll(0)
        except KafkaException as raised:
            self._note_error(raised.args[0])

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Turn errors of the client library into those of the replicator."""
        try:
            yield
        except ConfigError as raised:
            raise ReplicationError(str(raised)) from raised
        except ClientError as raised:
            raise UnreachableError(f"the brokers: {raised}") from raised
        except (KafkaException, SystemError) as raised:
            # The library calls on_delivery although it has raised a fatal error, which Python then wraps.
            cause = raised.__cause__ if isinstance(raised, SystemError) else raised
            if not isinstance(cause, KafkaException):
                raise
            error, topic = self._error or (cause.args[0], "")
            if error.code() in _PURGED:
                error, topic = cause.args[0], ""
            text = f"{error.str()} ({self._connection_error})" if self._connection_error else error.str()
            place = f"{self._tables[topic]} in the topic {topic}" if topic in self._tables else topic or "the brokers"
            if error.code() == KafkaError._INVALID_ARG:
                raise ReplicationError(f"topics.properties: {text}") from raised
            if error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
                # The task continues by itself when the limit is higher.
                text += ": raise max.message.bytes of the topic, or hide the large column"
            elif error.code() in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC):
                text += ": create the topic, or give the task the ACL Create for it"
            elif error.code() == KafkaError.INVALID_RECORD:
                text += ": a compacted topic needs keys, which truncates and tables without a primary key lack"
            elif self._is_open and (time.monotonic() - self._opened) * 1000 > self._timeout_ms:
                text += (
                    f": a transaction has taken more than {self._timeout_ms} ms: raise transaction.timeout.ms in"
                    " topics.properties, and transaction.max.timeout.ms of the brokers"
                )
            raise UnreachableError(f"{place}: {text}") from raised

    @property
    def is_full(self) -> bool:
        """The broker aborts a transaction that takes too long."""
        return self._is_open and time.monotonic() - self._opened > _FULL_S

    @property
    def has_changes(self) -> bool:
        return self._is_open

    def close(self) -> None:
        """Abort an open transaction, so that consumers need not wait for the next runner."""
        # The thread of the run may remove the producer at any moment.
        producer = getattr(self, "_producer", None)
        if self._is_open and producer is not None:
            with suppress(KafkaException):
                producer.abort_transaction(_ABORT_S)
        if threading.get_ident() == self._owner and producer is not None:
            # Otherwise its threads and connections stay until the garbage collector comes.
            del self._producer

    async def _end_of_positions(self, client: KafkaClient) -> int:
        """The high watermark of the topic of the positions. Creates the topic if it is missing."""
        name = self._positions
        await _create_compacted(client, name)
        (end,) = (await list_offsets(client, [TopicPartition(name, 0)], LATEST)).complete().values()
        return end

    def _read_checkpoint(self, end: int) -> Checkpoint:
        """What the last runner has committed before the offset ``end``.

        The end-of-partition event is not enough: it comes at the first open transaction, also at one of another task.
        """
        found = Checkpoint()
        self._kept, self._metadata, self._sent_types = {}, {}, {}
        if end == 0:
            return found
        required = {
            "group.id": f"corral-replicator-{self._name}",
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "error_cb": self._note_error,
        }
        consumer = make_consumer(self._properties, required=required)
        try:
            consumer.assign([Assignment(self._positions, 0, OFFSET_BEGINNING)])
            reached, limit = 0, time.monotonic() + _LIMIT_S
            while reached < end:
                if time.monotonic() > limit:
                    raise UnreachableError(
                        f"the topic {self._positions} can be read only up to offset {reached} of {end}: another task"
                        " with this prefix may have left a transaction open; start that task, or wait for its timeout"
                    )
                message = consumer.poll(1.0)
                if message is None:
                    continue
                error = message.error()
                if error is None:
                    found = self._read_record(message.key() or b"", message.value(), found)
                    reached, limit = (message.offset() or 0) + 1, time.monotonic() + _LIMIT_S
                elif error.code() == KafkaError._PARTITION_EOF:
                    reached = message.offset() or 0
                # The group is never joined, so the task needs no ACL for it.
                elif not error.retriable() and error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
                    raise KafkaException(error)
        finally:
            consumer.close()
        check_version(self._metadata.get("version", 1), _VERSION, f"the topic {self._positions}")
        metadata = self._metadata
        position = found.position and found.position.with_file_identity(metadata.get("binlog", ""))
        where, temporary = metadata.get("where", {}), metadata.get("temporary", ())
        return replace(found, position=position, patterns=metadata.get("patterns"), where=where, temporary=temporary)

    def _read_record(self, key: bytes, value: bytes | None, found: Checkpoint) -> Checkpoint:
        if key == self._name.encode():
            return Checkpoint() if value is None else _checkpoint(value)
        if key == self._metadata_key:
            self._metadata = json.loads(value or b"{}")
        elif key.startswith(self._metadata_key) and value:
            self._sent_types[TableName(*json.loads(key[len(self._metadata_key) :]))] = SentTypes(*json.loads(value))
        else:
            self._read_kept(key, value)
        return found

    # Rows of prepared transactions

    def _read_kept(self, key: bytes, value: bytes | None) -> None:
        if not key.startswith(b"["):
            return
        task, transaction, number = json.loads(key)
        if task != self._name:
            return
        rows = self._kept.setdefault(transaction, [])
        # Compaction may have removed deleted ones, but not a part of those that are needed.
        del rows[number:]
        if value is not None:
            rows.append(value)
        if not rows:
            del self._kept[transaction]

    def keep(self, transaction: str, number: int, table: bytes, data: bytes) -> None:
        """Store an event until its transaction is committed at the source."""
        value = len(table).to_bytes(4, "big") + table + data
        self._kept.setdefault(transaction, []).append(value)
        self._produce(self._positions, [(self._kept_key(transaction, number), value, None)])

    def kept(self, transaction: str) -> Iterator[tuple[bytes, bytes]]:
        """The events of a prepared transaction."""
        for value in self._kept.get(transaction, ()):
            size = int.from_bytes(value[:4], "big")
            yield value[4 : 4 + size], value[4 + size :]

    def forget(self, transaction: str) -> None:
        """Delete the events of a prepared transaction."""
        for number in reversed(range(len(self._kept.pop(transaction, ())))):
            self._produce(self._positions, [(self._kept_key(transaction, number), None, None)])

    def _kept_key(self, transaction: str, number: int) -> bytes:
        return json.dumps([self._name, transaction, number]).encode()

    # Records

    def write(self, table: TableName, records: list[Record], gtid: str | None) -> None:
        topic = self._topic_names.get(table)
        if topic is None:
            topic = topic_name(self._prefix, table)
            if self._tables.setdefault(topic, table) != table:
                raise ReplicationError(f"{self._tables[topic]} and {table} would share the topic {topic}: rename one")
            self._create(topic)
            self._topic_names[table] = topic
        self._produce(topic, records)

    def _create(self, topic: str) -> None:
        """Many clusters have auto.create.topics.enable=false."""
        if topic in self._existing:
            return
        with self._explained():
            try:
                run_blocking(
                    KafkaClient(self._properties, CLIENT_ID), lambda client: _create(client, topic, NewTopic())
                )
            except ClientError as error:
                if error.is_retriable:
                    raise
                if error.code == ErrorCode.INVALID_TOPIC_EXCEPTION:
                    raise ReplicationError(f"{error}: give the table another name with rename") from error
                # The brokers may still create it for its first record.
                log.warning("%s", error)
        self._existing.add(topic)

    def write_truncate(self, table: TableName, records: list[Record], gtid: str | None) -> None:
        """Each partition gets the record, because only there is it in order with the rows that it removes."""
        topic = topic_name(self._prefix, table)

        def count_partitions() -> int:
            # Records that wait may be the first ones, which create the topic.
            self._producer.flush()
            client = KafkaClient(self._properties, CLIENT_ID)
            return len(run_blocking(client, lambda client: _list_partitions(client, topic)))

        def write_to(partition: int) -> None:
            for _, value, _ in records:
                self._producer.produce(topic, value, partition=partition, headers=[(_TRUNCATED, str(partition))])

        with self._explained():
            count = count_partitions()
            if count == 1:
                self.write(table, records, gtid)
                return
            self.write(table, [], gtid)  # begins the transaction
            # This creates a missing topic, perhaps with several partitions.
            write_to(0)
            if not (count := count or count_partitions()):
                if self._error is not None:
                    raise KafkaException(self._error[0])
                raise UnreachableError(f"the brokers do not list the partitions of {topic}")
            for partition in range(1, count):
                write_to(partition)

    def store_types(self, name: TableName, types: SentTypes) -> None:
        key = self._metadata_key + json.dumps(name).encode()
        self._produce(self._positions, [(key, json.dumps(types).encode(), None)])

    def has_records(self, table: TableName) -> bool:
        topic = topic_name(self._prefix, table)
        with self._explained():
            return topic in self._tables or run_blocking(
                KafkaClient(self._properties, CLIENT_ID), lambda client: _has_records(client, topic)
            )

    def note_dropped_database(self, database: str, cause: str) -> None:
        with self._explained():
            self._producer.flush()
            topics = run_blocking(KafkaClient(self._properties, CLIENT_ID), describe_cluster).topics
        selection = self._selection
        start = topic_name(self._prefix, TableName(selection.target_database(database), ""))
        names = [table_of_topic(self._prefix, topic) for topic in topics if topic.startswith(start)]
        renamed = [key.split(".") for key in selection.renamed if key.count(".") == 1]
        names += [selection.target(TableName(schema, table)) for schema, table in renamed if schema == database]
        for name in filter(None, names):
            self.note_unlogged(name, cause, unless_empty=True)

    def note_unlogged(self, table: TableName, cause: str, column: str = "", *, unless_empty: bool = False) -> None:
        """The notice has a topic of its own, because consumers of the table's topic expect only Debezium's records."""
        topic, notices = topic_name(self._prefix, table), notices_topic(self._prefix)
        key = f"{topic}:{column}" if column else topic
        if key in self._noted or self._can_notify.get(topic) is False:
            return
        if unless_empty and not self.has_records(table):
            return
        with self._explained():
            try:
                if topic not in self._can_notify:
                    client = KafkaClient(self._properties, CLIENT_ID)
                    run_blocking(client, lambda client: _create_compacted(client, notices))
            except ClientError as error:
                if error.is_retriable:
                    raise
                log.warning("consumers cannot be told that %s: %s", cause, error)
                self._can_notify[topic] = False
                return
        self._can_notify[topic] = True
        self._noted.add(key)
        self._produce(notices, [(key.encode(), cause.encode(), None)])

    def _encode(self, records: list[Record], name: TableName, encoder: RecordEncoder | None) -> list[Record]:
        if not self._topics.schemas:
            return records
        # A truncate keeps the schema of the records before it, if there were any.
        if name not in self._schemas or encoder not in (None, self._schemas[name][0]):
            self._schemas[name] = encoder, ConnectSchemas(topic_name(self._prefix, name), encoder)
        return list(map(self._schemas[name][1].wrap, records))

    def _produce(self, topic: str, records: list[Record]) -> None:
        producer = self._producer
        try:
            if not self._is_open:
                producer.begin_transaction()
                self._is_open, self._opened = True, time.monotonic()
            produce, queued = producer.produce, self._queued_bytes
            if topic == self._positions:
                # Only this partition is read. Somebody else may have created the topic with more.
                produce = partial(produce, partition=0)
            for key, value, headers in records:
                try:
                    produce(topic, value, key) if headers is None else produce(topic, value, key, headers=headers)
                except BufferError:
                    producer.flush()
                    produce(topic, value, key, headers=headers)
                queued += len(value or b"")
                if queued > _QUEUED_BYTES:
                    queued = 0
                    producer.flush()
            self._queued_bytes = queued
        except (KafkaException, SystemError) as error:
            self._poll_errors()
            if isinstance(error, KafkaException):
                self._error = self._error or (error.args[0], topic)
            with self._explained():
                raise

    def _delivered(self, error: KafkaError | None, message: Any) -> None:
        # After one failure, the client purges the other records.
        if error is not None and (self._error is None or self._error[0].code() in _PURGED):
            self._error = error, message.topic()

    def reach(self, checkpoint: Checkpoint, gtid: str | None) -> None:
        self._reached = checkpoint

    def commit(self) -> None:
        position = self._reached.position
        assert position is not None
        checkpoint = json.loads(position.to_json()) | {"copies": tables_to_json(self._reached.tables)}
        metadata: dict[str, Any] = {
            "version": _VERSION,
            "partitioner": self._partitioner,
            "patterns": self._reached.patterns,
            "binlog": position.file_identity,
        }
        metadata |= {"where": self._reached.where} if self._reached.where else {}
        metadata |= {"temporary": self._reached.temporary} if self._reached.temporary else {}
        if metadata != self._metadata:
            self._metadata = metadata
            self._produce(self._positions, [(self._metadata_key, json.dumps(metadata).encode(), None)])
        if self._topics.heartbeat_s and time.monotonic() >= self._heartbeat_due_s:
            self._heartbeat_due_s = time.monotonic() + self._topics.heartbeat_s
            heartbeat = heartbeat_record(self._prefix, has_schemas=self._topics.schemas)
            self._create(topic := heartbeat_topic(self._prefix))
            self._produce(topic, [heartbeat])
        self._produce(self._positions, [(self._name.encode(), json.dumps(checkpoint).encode(), None)])
        with self._explained():
            self._producer.flush()
            if self._error is not None:
                if self._error[0].code() in _PURGED:
                    # The failed transaction is still open, so this raises the reason for the purge.
                    self._producer.begin_transaction()
                raise KafkaException(self._error[0])
            self._producer.commit_transaction(_LIMIT_S)
        self._is_open, self._queued_bytes = False, 0
        self._noted.clear()
        if self._notes is not None and self._notes.read() != self._note:
            self._notes.write(self._note, now=True)


def _transactional_id(task: str) -> str:
    return f"corral-replicator-{task}"


async def _create_compacted(client: KafkaClient, name: str) -> None:
    await _create(client, name, NewTopic(partitions=1, configs={"cleanup.policy": "compact"}))


async def _create(client: KafkaClient, name: str, new: NewTopic) -> None:
    """Create a topic, if it is missing."""
    _, errors = (await describe_topics(client, [name])).split()
    if errors:
        _, errors = (await create_topics(client, {name: new})).split()
        if errors and errors[name].code != ErrorCode.TOPIC_ALREADY_EXISTS:
            raise errors[name].about(f"cannot create {name}")
        await wait_for_leaders(client, {name: 1})


async def _list_partitions(client: KafkaClient, name: str) -> list[TopicPartition]:
    """Empty if the topic does not exist."""
    topics, _ = (await describe_topics(client, [name])).split()
    return [partition for topic in topics.values() for partition in topic.topic_partitions]


async def _has_records(client: KafkaClient, name: str) -> bool:
    """Whether a topic has ever had a record."""
    partitions = await _list_partitions(client, name)
    return any((await list_offsets(client, partitions, LATEST)).complete().values())


def _checkpoint(data: bytes) -> Checkpoint:
    content = json.loads(data)
    tables = tables_from_json(content.pop("copies", {}))
    return Checkpoint(Position.from_json(json.dumps(content)), tables)
