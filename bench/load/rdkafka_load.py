"""Producers and consumer groups of librdkafka, with the input and output of ClientLoad.java.

Only fixed rates and transactions: flat out, this interpreter would be the bottleneck.
"""

import gc
import os
import random
import struct
import sys
import threading
import time
import traceback
from collections.abc import Callable
from itertools import count
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

_VALUE_BYTES = 300
_HEADER = struct.Struct(">iq")
_TEXT = bytes(random.Random(1).choices(b"abcdefghijklmnop", k=1 << 16))
_TICK_NS = 1_000_000
_LIMIT_S = 120


class Run:
    """One line of the input."""

    def __init__(self, line: str) -> None:
        self._options = dict(pair.split("=", 1) for pair in line.rstrip("\n").split("\t"))
        properties = Path(self._options["properties"]).read_text().splitlines()
        self._connection = dict(pair.split("=", 1) for pair in properties)
        self._topic = self._options["topic"]
        self._sequences = count()
        self._acknowledged: list[None] = []  # appending is atomic
        self._duplicates: list[int] = []
        self._latencies: list[tuple[int, int]] = []
        self._producing = self._consuming = True

    def _number(self, name: str) -> int:
        return int(self._options[name])

    def run(self) -> None:
        """Print "begin", "end" and the figures."""
        seen: list[set[int]] = [set() for _ in range(self._number("groups"))]
        assigned = threading.Barrier(len(seen) + 1, timeout=_LIMIT_S)
        consumers = [_start(self._consume, index, group, assigned) for index, group in enumerate(seen)]
        assigned.wait()
        producers = [self._producer(index) for index in range(self._number("producers"))]
        if self._number("rate"):
            senders = [_start(self._send_at_rate, producers)]
        else:
            senders = [_start(self._send_transactions, producer) for producer in producers]
        time.sleep(self._number("lead_in_ms") / 1000)
        before, begin_ns = len(self._acknowledged), time.monotonic_ns()
        print("begin", flush=True)
        time.sleep(self._number("measure_ms") / 1000)
        records, end_ns = len(self._acknowledged) - before, time.monotonic_ns()
        print("end", flush=True)
        self._producing = False
        for thread in senders:
            thread.join()
        for producer in producers:
            producer.flush(_LIMIT_S)
        sent, deadline_s = next(self._sequences), time.monotonic() + _LIMIT_S
        while any(len(group) < sent for group in seen) and time.monotonic() < deadline_s:
            time.sleep(0.005)
        self._consuming = False
        for thread in consumers:
            thread.join()
        latencies = sorted((now - due) / 1e6 for due, now in self._latencies if begin_ns <= due < end_ns)
        print(
            f"records={records} seconds={(end_ns - begin_ns) / 1e9} p99_ms={latencies[len(latencies) * 99 // 100]} "
            f"max_ms={latencies[-1]} sent={sent} acknowledged={len(self._acknowledged)} "
            f"received={sum(map(len, seen))} duplicates={len(self._duplicates)}",
            flush=True,
        )

    def _producer(self, index: int) -> Producer:
        settings = {
            **self._connection,
            "enable.idempotence": True,
            "linger.ms": self._number("linger_ms"),
            "compression.type": self._options["compression"],
            "on_delivery": self._delivered,
        }
        if self._number("transaction"):
            settings["transactional.id"] = f"{self._options['name']}-{index}"
        producer = Producer(settings)
        producer.list_topics(self._topic, _LIMIT_S)
        if self._number("transaction"):
            producer.init_transactions(_LIMIT_S)
            producer.begin_transaction()
        # The first record waits for the producer id, which librdkafka requests on a timer.
        self._send(producer, time.monotonic_ns())
        producer.flush(_LIMIT_S)
        if self._number("transaction"):
            producer.commit_transaction(_LIMIT_S)
        return producer

    def _delivered(self, error: KafkaError | None, _message: Message) -> None:
        if error:
            raise KafkaException(error)
        self._acknowledged.append(None)

    def _send_at_rate(self, producers: list[Producer]) -> None:
        rate, start_ns, sent = self._number("rate"), time.monotonic_ns(), 0
        for elapsed_ns in count(_TICK_NS, _TICK_NS):
            if not self._producing:
                return
            time.sleep(max(start_ns + elapsed_ns - time.monotonic_ns(), 0) / 1e9)
            while sent < elapsed_ns * rate / 1e9:
                producer = producers[sent % len(producers)]
                self._send(producer, start_ns + elapsed_ns)
                sent += 1
            producers[elapsed_ns // _TICK_NS % len(producers)].poll(0)

    def _send_transactions(self, producer: Producer) -> None:
        while self._producing:
            producer.begin_transaction()
            for _ in range(self._number("transaction")):
                self._send(producer, time.monotonic_ns())
            producer.commit_transaction(_LIMIT_S)

    def _send(self, producer: Producer, due_ns: int) -> None:
        sequence = next(self._sequences)
        start = sequence * 7919 % (len(_TEXT) - _VALUE_BYTES)
        value = _HEADER.pack(sequence, due_ns) + _TEXT[start : start + _VALUE_BYTES - _HEADER.size]
        producer.produce(self._topic, value, b"key-%d" % (sequence % 100_000))

    def _consume(self, index: int, seen: set[int], assigned: threading.Barrier) -> None:
        commit_sync = bool(self._number("commit_sync"))
        group = f"{self._options['name']}-{index}"
        consumer = Consumer({**self._connection, "group.id": group, "enable.auto.commit": not commit_sync})
        starts = [TopicPartition(self._topic, partition) for partition in range(self._number("partitions"))]
        for start in starts:
            start.offset = consumer.get_watermark_offsets(start, _LIMIT_S)[1]
        consumer.subscribe([self._topic], on_assign=lambda *_: consumer.assign(starts))
        while not consumer.assignment():
            consumer.poll(0.02)
        assigned.wait()
        while self._consuming:
            if (first := consumer.poll(0.1)) is not None:
                self._count([first, *consumer.consume(499, 0)], seen)
                if commit_sync:
                    consumer.commit(asynchronous=False)
        consumer.close()

    def _count(self, messages: list[Message], seen: set[int]) -> None:
        now_ns = time.monotonic_ns()
        for message in messages:
            if message.error():
                raise KafkaException(message.error())
            sequence, due_ns = _HEADER.unpack_from(message.value())
            if sequence in seen:
                self._duplicates.append(sequence)
            seen.add(sequence)
            self._latencies.append((due_ns, now_ns))


def _start(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = _fail
    sys.setswitchinterval(0.0005)
    gc.disable()  # its pauses would count as the broker's latency
    for request in sys.stdin:
        Run(request).run()
        gc.collect()
