"""Sends the records of ``corral topic produce``, and keeps count of what was written."""

from __future__ import annotations

import functools
import time
import zlib
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.configs import ConfigResource, ConfigType, describe_configs
from corral.kafka.admin.single_records import produce_record
from corral.kafka.client.client import TIMEOUT_S
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import JAVA_PARTITIONER, explain, make_producer
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.kafka.records.compression import Codec
from corral.kafka.records.partitioner import partition_for_key
from corral.ops.reporter import counted
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, Message

    from corral.kafka.records.json_lines import NewRecord
    from corral.ops.records.session import Session

PARTITIONERS: Final = {"murmur2": JAVA_PARTITIONER, "crc32": "consistent_random"}
_QUEUED_KIB: Final = 64 * 1024
_BATCH_BYTES: Final = 1_000_000
_BATCH_OVERHEAD: Final = 200
_HEADER_OVERHEAD: Final = 10
_POLL_S: Final = 0.1
_SILENCE_S: Final = 10.0
_PROPAGATION_S: Final = 1.0
"""How long a broker may not know a topic that was just created."""


class DeliveryError(Exception):
    """A record was not written. The message says which, and why."""


class Delivery:
    """A producer for one topic. Raises DeliveryError, ClientError and KafkaException."""

    def __init__(self, session: Session, topic: str, compression: str, partitioner: str | None) -> None:
        self._session = session
        self._topic = topic
        self._codec = Codec[compression.upper()]
        self._partitioner = partitioner
        self._first_error: str | None = None
        self._responded_s = self._polled_s = time.monotonic()
        self.written = 0
        self.failed = 0
        """Records that were sent, and refused or not acknowledged."""
        limit = self._read_config(ConfigResource(ConfigType.TOPIC, topic), "max.message.bytes")
        self._size_hint = f"; max.message.bytes of {topic} is {limit}" if limit else ""
        # librdkafka does not split a batch that the broker finds too large.
        self._batch_bytes = max(1, min(_BATCH_BYTES, int(limit or _BATCH_BYTES + _BATCH_OVERHEAD) - _BATCH_OVERHEAD))
        required = {"compression.type": compression}
        if partitioner is not None:
            required["partitioner"] = PARTITIONERS[partitioner]
        defaults = {"queue.buffering.max.kbytes": _QUEUED_KIB, "batch.size": self._batch_bytes}
        if session.properties.tuning.get("acks") in ("0", "1"):
            # librdkafka refuses idempotence without acks=all.
            defaults["enable.idempotence"] = False
        self._producer = make_producer(session.properties, defaults, required)
        try:
            self.partition_count = self._await_topic()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """End the producer's threads and connections, which a traceback would keep alive. Queued records are lost."""
        # Older versions of confluent-kafka have no Producer.close, and in newer ones it waits for the queue.
        del self._producer

    def _read_config(self, resource: ConfigResource, name: str) -> str | None:
        """None also if this user may not read it."""
        values, _ = self._session.call(describe_configs, [resource], [name], retry_s=0).split()
        entry = values.get(resource, {}).get(name)
        return None if entry is None else entry.value

    def _await_topic(self) -> int:
        """Asking for a topic creates it, if the broker does that."""
        from confluent_kafka import KafkaError

        backoff = None
        while True:
            metadata = self._producer.list_topics(self._topic, timeout=TIMEOUT_S).topics[self._topic]
            error = metadata.error
            if error is None and metadata.partitions:
                return len(metadata.partitions)
            code = KafkaError.LEADER_NOT_AVAILABLE if error is None else error.code()
            if code == KafkaError.TOPIC_EXCEPTION:
                raise DeliveryError(f"{self._topic!r} is not a topic name: use up to 249 letters, digits, . _ and -")
            if error is not None and code not in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.LEADER_NOT_AVAILABLE):
                raise DeliveryError(f"{self._topic}: {explain(error)}")
            if backoff is None:
                backoff = Backoff.up_to(_POLL_S, timeout_s=TIMEOUT_S if self._may_create_topics() else _PROPAGATION_S)
            if backoff.expired:
                raise DeliveryError(f"there is no topic {self._topic}; create it: corral topic create {self._topic}")
            time.sleep(backoff.next())

    def _may_create_topics(self) -> bool:
        broker_id = min(self._session.call(describe_cluster, with_topics=False).brokers)
        resource = ConfigResource(ConfigType.BROKER, str(broker_id))
        return self._read_config(resource, "auto.create.topics.enable") != "false"

    def check_partition(self, partition: int | None) -> None:
        """Refuse a partition that the topic does not have."""
        if partition is not None and partition >= self.partition_count:
            raise DeliveryError(f"{self._topic} has no partition {partition}; it has {self.partition_count}")

    def send(self, location: str, record: NewRecord) -> None:
        """Queue a record. ``location`` names it in messages."""
        key, value, headers, timestamp, partition = record
        size = len(key or b"") + len(value or b"")
        is_exotic = timestamp == 0
        for name, content in headers:
            size += len(name) * 4 + len(content or b"") + _HEADER_OVERHEAD
            is_exotic = is_exotic or not name.isprintable()
        if is_exotic:
            self._send_exactly(location, record)
            return
        # A record that may be too large goes alone, so that nothing after it is written if it is refused.
        is_alone = size > self._batch_bytes
        if is_alone:
            self.flush()
        options: dict[str, Any] = {"on_delivery": functools.partial(self._delivered, location)}
        if headers:
            options["headers"] = list(headers)
        if partition is not None:
            options["partition"] = partition
        if timestamp is not None:
            options["timestamp"] = timestamp
        self._queue(location, record, options)
        if is_alone:
            self.flush()
        if (now_s := time.monotonic()) > self._polled_s + _POLL_S:
            self._polled_s = now_s
            self._producer.poll(0)
        if self._first_error is not None:
            raise DeliveryError(self._first_error)

    def _queue(self, location: str, record: NewRecord, options: dict[str, Any]) -> None:
        from confluent_kafka import KafkaException

        while True:
            try:
                self._producer.produce(self._topic, record.value, record.key, **options)
            except KafkaException as error:
                raise DeliveryError(self._first_error or f"{location}: {explain(error.args[0])}") from None
            except BufferError:
                if len(self._producer) == 0:
                    raise DeliveryError(
                        f"{location} is larger than the producer's queue; raise it with -X queue.buffering.max.kbytes"
                    ) from None
                self._wait()
            else:
                return

    def _send_exactly(self, location: str, record: NewRecord) -> None:
        """For what librdkafka would change; see :mod:`corral.kafka.admin.single_records`."""
        self.flush()
        key, value, headers, timestamp, partition = record
        if partition is None:
            partition = self.written % self.partition_count if key is None else self.partition_for(key)
        moment = time.time_ns() // 1_000_000 if timestamp is None else timestamp
        try:
            target = TopicPartition(self._topic, partition)
            self._session.call(produce_record, target, Record(0, moment, key, value, headers), self._codec)
        except ClientError as error:
            raise DeliveryError(f"{location}: {error}") from None
        self.written += 1

    def partition_for(self, key: bytes) -> int:
        """The partition that the producer chooses for a key."""
        if self._partitioner == "crc32":
            return zlib.crc32(key) % self.partition_count
        return partition_for_key(key, self.partition_count)

    def _delivered(self, location: str, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.written += 1
            return
        self.failed += 1
        if self._first_error is None:
            hint = self._size_hint if error.name() == "MSG_SIZE_TOO_LARGE" else ""
            if error.name() == "INVALID_RECORD" and message.key() is None:
                hint = "; a compacted topic needs keys: see --key, --key-separator and --key-field"
            self._first_error = f"{location}: {explain(error)}{hint}"

    def _wait(self) -> None:
        now_s = time.monotonic()
        # A pause since the last call was a wait for input.
        if self._producer.poll(_POLL_S) or now_s > self._responded_s + _SILENCE_S + 1:
            self._responded_s = now_s
        elif now_s > self._responded_s + _SILENCE_S:
            self._responded_s = now_s
            self._session.notify(f"Warning: no broker has acknowledged a record for {_SILENCE_S:g} s; still trying")

    def drain(self) -> None:
        """Wait for the outcome of all queued records."""
        self._producer.flush(_POLL_S)
        while len(self._producer):
            self._wait()

    def flush(self) -> None:
        """Wait until all queued records are written."""
        self.drain()
        if self._first_error is not None:
            raise DeliveryError(self._first_error)

    def summary(self) -> str:
        """What has been written, for a message about a failure."""
        pending = len(self._producer)
        parts = [f"{counted(self.written, 'record')} written" if self.written else "nothing was written"]
        if self._first_error is not None and self.failed > 1:
            parts.append(f"{self.failed} failed")
        if pending:
            parts.append(f"{pending} more may have been written")
        return ", ".join(parts)
