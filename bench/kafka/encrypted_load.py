"""Produce requests that are compressed and encrypted before the timing, so that the broker gets nearly all the CPU."""

import random
import selectors
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress

from bench.harness.errors import BenchError
from bench.harness.programs import Figures
from bench.kafka.workloads import Workload
from corral.kafka.protocol.messages.data import PartitionProduceData, ProduceRequest, TopicProduceData
from corral.kafka.records.batch import Record, build_batch
from corral.kafka.records.compression import Codec

_BATCH_RECORDS = 100
"""With zstd about 16 KiB, the Java client's ``batch.size``."""
_BYTES_PER_SECOND = 150 << 20
"""How much is prepared for each second that the run should take."""
_VERSION = 8
_PATIENCE_S = 120


class _Connection:
    """TLS records cannot be replayed, so each request is encrypted for its place in its connection."""

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, request: bytes, count: int) -> None:
        self.socket, self.unanswered = connected, count
        self._incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, outgoing, server_hostname="127.0.0.1")
        self._responses = b""
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                connected.sendall(outgoing.read())
                self._read()
        connected.sendall(outgoing.read())
        encrypted = bytearray()
        for _ in range(count):
            self._tls.write(request)
            encrypted += outgoing.read()
        self.unsent = memoryview(encrypted)
        connected.setblocking(False)

    def _read(self) -> None:
        if not self._incoming.write(self.socket.recv(1 << 16)):
            raise BenchError("the broker has closed a connection")

    def send(self) -> None:
        self.unsent = self.unsent[self.socket.send(self.unsent) :]

    def receive(self) -> None:
        self._read()
        with suppress(ssl.SSLWantReadError):
            while data := self._tls.read(1 << 14):
                self._responses += data
        while len(self._responses) >= (end := 4 + int.from_bytes(self._responses[:4])):
            self._responses = self._responses[end:]
            self.unanswered -= 1


def _request(topic: str, workload: Workload) -> bytes:
    """The values are those of ClientLoad.java: random letters out of 16."""
    rng, now_ms, partitions = random.Random(1), int(time.time() * 1000), []
    for index in range(workload.partitions):
        records = [
            Record(at, now_ms, rng.randbytes(8), rng.randbytes(150).hex().encode()) for at in range(_BATCH_RECORDS)
        ]
        batch = build_batch(records, codec=Codec[workload.compression.upper()])
        partitions.append(PartitionProduceData(index=index, records=batch))
    request = ProduceRequest(
        acks=-1, timeout_ms=60_000, topic_data=[TopicProduceData(name=topic, partition_data=partitions)]
    )
    frame = bytes(2) + _VERSION.to_bytes(2) + bytes(4) + b"\0\5bench" + request.encode(_VERSION)
    return len(frame).to_bytes(4) + frame


def _exchange(connections: list[_Connection]) -> None:
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            selector.register(connection.socket, selectors.EVENT_READ | selectors.EVENT_WRITE, connection)
        while any(connection.unanswered for connection in connections):
            if not (ready := selector.select(_PATIENCE_S)):
                raise BenchError(f"the broker has not responded for {_PATIENCE_S} s")
            for key, events in ready:
                if events & selectors.EVENT_READ:
                    key.data.receive()
                if events & selectors.EVENT_WRITE:
                    key.data.send()
                    if not key.data.unsent:
                        selector.modify(key.fileobj, selectors.EVENT_READ, key.data)


def run(
    port: int, context: ssl.SSLContext, topic: str, workload: Workload, seconds: float, cpu_seconds: Callable[[], float]
) -> Figures:
    """As :meth:`ClientLoad.run`. ``own_cpu_s`` is the CPU time of this generator during the measured time."""
    request = _request(topic, workload)
    count = int(seconds * _BYTES_PER_SECOND / workload.producers / len(request))
    with ExitStack() as stack:
        connections = [
            _Connection(
                stack.enter_context(socket.create_connection(("127.0.0.1", port), _PATIENCE_S)), context, request, count
            )
            for _ in range(workload.producers)
        ]
        before_s, own_before_s, begun_s = cpu_seconds(), time.process_time(), time.monotonic()
        _exchange(connections)
        return {
            "seconds": time.monotonic() - begun_s,
            "own_cpu_s": time.process_time() - own_before_s,
            "cpu_s": cpu_seconds() - before_s,
            "records": count * workload.producers * workload.partitions * _BATCH_RECORDS,
        }
