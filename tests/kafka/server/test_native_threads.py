"""The threads in C by themselves: what they find valid, writes that fail, their limits, and their end."""

from __future__ import annotations

import os
import random
import resource
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, nullcontext
from typing import TYPE_CHECKING, Any

import pytest

from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import ProduceResponse
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.compression import Codec, compress, decompress
from corral.system.data_threads import DataThreads
from corral.system.native import NATIVE
from tests.support.kafka.batch_requests import outcomes, request_of
from tests.support.kafka.data_path import Client, Server, frame_of, in_python, in_threads
from tests.support.kafka.mutated_batches import mutated_batch
from tests.support.kafka.native_appends import state_of
from tests.support.kafka.odd_batches import CASES, packed, record
from tests.support.kafka.record_batches import batch, everything, from_producer
from tests.support.kafka.replica_cluster import ReplicaCluster
from tests.support.kafka.threads import eager_threads, inspect, next_result
from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(NATIVE is None or sys.platform != "linux", reason="needs the whole C extension")
PARTITIONS = 5


def start(directory: Path, *brokers: int) -> tuple[ReplicaCluster, Client]:
    cluster = ReplicaCluster(directory)
    cluster.start(*brokers)
    for index in range(PARTITIONS):
        cluster.lead(1, 0, list(brokers), replicas=list(brokers), index=index)
    return cluster, Client(Server(cluster.brokers[1]))


def produce(client: Client, *batches: bytes) -> list[tuple[int, int]]:
    client.write(frame_of(request_of(*batches, acks=1), 9))
    return outcomes(ProduceResponse.decode(client.responses()[0], 9, 5))


def damaged_compression(rng: random.Random) -> bytes:
    codec = rng.choice(list(Codec)[1:])
    records = [record(index, value=rng.randbytes(rng.choice((5, 400))).hex().encode()) for index in range(3)]
    body = bytearray(compress(codec, b"".join(records)))
    body[rng.randrange(rng.choice((12, len(body))))] ^= 1 << rng.randrange(8)
    return packed(*records, codec=codec, body=bytes(body) + rng.choice((b"", b"", b"", b"\0")))


def zstd_beyond_its_limits() -> list[bytes]:
    """Frames that can be decoded in one piece, but not as a stream: a block too large, a match beyond the window."""
    rng, magic = random.Random(0), b"\x28\xb5\x2f\xfd"
    # 4096 literals, and one sequence that repeats the last of them (RFC 8878, 3.1.1.3).
    one = record(0, value=bytes(135_000))
    sequence = bytes((1, 0x54, 31, 0, 52)) + (1 << 28 | (len(one) - 4096 - 65_539) << 12).to_bytes(4, "little")
    block = (4096 << 4 | 12).to_bytes(3, "little") + one[:4096] + sequence
    body = magic + bytes((0, 21 - 10 << 3)) + (len(block) << 3 | 5).to_bytes(3, "little") + block
    large_block = packed(one, codec=Codec.ZSTD, body=body)
    one = record(0, value=rng.randbytes(300_000).hex().encode() * 2)
    body = compress(Codec.ZSTD, one, 9)
    header_bytes = {0x00: 6, 0x80: 10, 0xA0: 9}[body[4]]
    return [large_block, packed(one, codec=Codec.ZSTD, body=magic + bytes((0, 17 - 10 << 3)) + body[header_bytes:])]


@pytest.mark.parametrize("index", range(2))
def test_zstd_that_consumers_cannot_read_is_not_found_valid(index: int) -> None:
    odd = zstd_beyond_its_limits()[index]
    frame = memoryview(bytearray(frame_of(request_of(odd), 9)))
    with eager_threads() as threads:
        assert inspect(threads, frame, 0, len(frame))
    with pytest.raises(ProtocolError):
        decompress(Codec.ZSTD, odd[61:])
    assert not threads.counts().validated_batches


def test_threads_admit_what_python_admits(tmp_path: Path) -> None:
    rng = random.Random(0)
    batches = [each for each, _ in CASES.values() if len(each) < 10_000]
    batches += [make(rng) for _ in range(300) for make in (mutated_batch, damaged_compression)]
    batches += [batch(b"wrong checksum")[:-2] + b"!\0"]

    def run(name: str) -> list[Any]:
        cluster, client = start(tmp_path / name, 1)
        with closing(cluster):
            results = [produce(client, *batches[at : at + 2]) for at in range(0, len(batches), 2)]
            return results + [state_of(each.log) for each in cluster.brokers[1].replicas]

    with in_threads() as threads:
        threaded = run("threads")
    with in_python():
        assert threaded == run("python")
    assert threads.counts().validated_batches > 100


@pytest.mark.parametrize("codec", list(Codec))
def test_each_codec_is_validated_in_threads_unless_it_expands_too_far(codec: Codec) -> None:
    usual = batch(random.Random(0).randbytes(100_000).hex().encode(), codec=codec)
    frame = memoryview(bytearray(frame_of(request_of(usual, batch(bytes(1 << 20), codec=Codec.ZSTD)), 9)))
    with eager_threads() as threads:
        inspect(threads, frame, 0, len(frame))
    assert threads.counts().validated_batches == 1


# A write to the first pages of the process's own memory fails with EIO, because they are never mapped.
@pytest.mark.parametrize("device", ["/dev/full", "/proc/self/mem"], ids=["ENOSPC", "EIO"])
@pytest.mark.parametrize(("broker", "failing"), [(1, {0}), (1, {1, 3}), (2, {1, 3})])
def test_a_write_that_fails_in_a_thread_fails_only_its_partition(
    tmp_path: Path, device: str, broker: int, failing: set[int]
) -> None:
    def run(name: str) -> list[Any]:
        cluster, client = start(tmp_path / name, 1, 2)
        logs = [cluster.brokers[broker].partition(index=index).log for index in range(PARTITIONS)]
        for sequence in range(2):
            produce(client, *[from_producer(sequence, b"old")] * PARTITIONS)
            cluster.loop.run(50)
        with ExitStack() as stack:
            stack.callback(os.close, broken := os.open(device, os.O_WRONLY))
            for index in failing:
                descriptor = logs[index].active_segment.file().descriptor
                stack.callback(os.close, saved := os.dup(descriptor))
                stack.callback(os.dup2, saved, descriptor)
                os.dup2(broken, descriptor)
            # Without sequences, a second append of a batch would show.
            results = produce(client, *[batch(b"new")] * PARTITIONS)
            cluster.loop.run(20)
        for index, log in enumerate(logs):
            is_refused = index in failing and broker == 1
            assert results[index] == ((ErrorCode.KAFKA_STORAGE_ERROR, -1) if is_refused else (0, 2))
            if index in failing and broker == 2:
                # A follower gives such a log up. The high watermarks show that it has not confirmed the batch.
                continue
            assert len(everything(log)) == log.end_offset == (2 if index in failing else 3)
            assert log.active_segment.file().path.stat().st_size == log.active_segment.size
        with closing(cluster):
            return [each.high_watermark for each in cluster.brokers[1].replicas]

    with in_threads() as threads:
        threaded = run("threads")
    with in_python():
        assert threaded == run("python")
    assert threaded == [2 if index in failing else 3 for index in range(PARTITIONS)]
    assert threads.counts().appends >= 3 * PARTITIONS


def test_a_short_write_that_is_not_repeated_leaves_nothing_behind(tmp_path: Path, monkeypatch) -> None:
    with in_threads():
        cluster, client = start(tmp_path, 1)
        produce(client, batch(b"old"), batch(b"old"))
        segment = cluster.brokers[1].partition(index=1).log.active_segment
        monkeypatch.setattr(PartitionLog, "is_disk_full", True)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (40_000, limits[1]))
        try:
            results = produce(client, *[batch(bytes(40_000))] * 2)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        with closing(cluster):
            assert results == [(ErrorCode.KAFKA_STORAGE_ERROR, -1)] * 2
            assert segment.file().path.stat().st_size == segment.size


def test_a_partition_that_a_request_names_twice_keeps_its_order(tmp_path: Path) -> None:
    with in_threads():
        cluster, client = start(tmp_path, 1)
        produce(client, batch(b"0"), batch(b"0"))
        request = request_of(*[batch(b"%d" % number) for number in range(1, 7)])
        for each in request.topic_data[0].partition_data:
            each.index %= 2
        client.write(frame_of(request, 9))
        assert everything(cluster.brokers[1].partition().log) == list(enumerate((b"0", b"1", b"3", b"5")))
        cluster.close()


@pytest.mark.parametrize("ending", ["time", "recall", "close"])
def test_a_peer_that_reads_nothing_keeps_no_thread(ending: str) -> None:
    data = random.Random(0).randbytes(1 << 20)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with eager_threads() as threads, theirs, theirs.makefile("rb") as reading:
        stream = NATIVE.Stream(ours.fileno())
        assert threads.native.send(stream, [b"", data], None)
        if ending != "time":
            (stream.recall if ending == "recall" else threads.native.close)()
            assert not threads.native.send(stream, [data], None)
        # The thread has a descriptor of its own.
        ours.close()
        parts, offset, unsent, _ = threads.native.take_finished()[0][1] if ending == "close" else next_result(threads)
        assert parts == 1
        assert reading.read() + unsent + data[offset:] == data


def test_transfers_that_wait_for_the_loop_count_against_the_limit() -> None:
    def lend() -> bool:
        stream = NATIVE.Stream(ours.fileno())
        is_taken = threads.native.receive(stream, bytearray(9), 0, 0, 9, False, None)
        stream.recall()
        return is_taken

    ours, theirs = socket.socketpair()
    theirs.close()
    with eager_threads() as threads, ours:
        threads.configure(1, 1)
        assert sum(lend() for _ in range(70)) == 64
        threads.native.take_finished()
        assert lend()


def test_threads_get_no_work_that_is_small_or_of_a_quiet_process() -> None:
    for busy_cores, network_threads, size, is_wanted in (
        (0, 1, 100, True),
        (0, 1, 99, False),
        (0, 0, 100, False),
        (10_000, 1, 100, False),
    ):
        with closing(NATIVE.Threads(100, busy_cores)) as threads:
            threads.set_limits(network_threads, 1, 1 << 20, 2)
            assert threads.wants(size) == is_wanted
            assert not any(threads.counts())


@pytest.mark.parametrize("cores", [1, 2])
async def test_one_core_gets_no_threads(monkeypatch, cores: int) -> None:
    monkeypatch.delenv("CORRAL_THREADS", raising=False)
    with closing(DataThreads(cores)) as threads:
        threads.start(3, 8)
        assert (threads.native is None) == (cores == 1)


def test_the_time_of_threads_counts_for_the_quota(tmp_path: Path) -> None:
    """The timer of the event loop stands still here."""
    NATIVE.use_broker_objects(perf_counter_ns=lambda: 1)
    try:
        for name, path in (("loop", nullcontext), ("threads", in_threads)):
            with path():
                cluster, client = start(tmp_path / name, 1)
                produce(client, batch(b"first"))
                cluster.brokers[1].throttling.configure("users/<default>", {"request_percentage": "0.0000001"})
                produce(client, batch(bytes(50_000)))
                assert client.connection._is_muted == (name == "threads")
                cluster.close()
    finally:
        NATIVE.use_broker_objects(perf_counter_ns=time.perf_counter_ns)


FORKING = """
import os, socket, sys
from corral.system.native import NATIVE
from tests.support.kafka.threads import eager_threads, next_result

ours, theirs = socket.socketpair()
ours.setblocking(False)
stream, buffer = NATIVE.Stream(ours.fileno()), memoryview(bytearray(9))
running = eager_threads()
threads = running.__enter__()
# A thread allocates while it starts, and AddressSanitizer of GCC 12 would leave that lock held in the child.
threads.configure(1, 4)
assert threads.native.send(stream, [b"x"], None)
next_result(threads)
assert theirs.recv(1) == b"x"
assert threads.native.receive(stream, buffer, 0, 0, 9, True, None)
if not os.fork():
    assert not threads.native.send(stream, [b"child"], None)
    stream.recall()
    threads.native.close()
    sys.exit()
assert os.wait()[1] == 0
next_result(threads)
assert threads.native.send(stream, [bytes(1 << 20)], None)
assert theirs.recv(1) == bytes(1)
"""


def test_a_process_can_fork_and_exit_during_a_transfer() -> None:
    subprocess.run([sys.executable, "-c", FORKING], cwd=REPOSITORY, check=True, timeout=90)


@pytest.mark.parametrize("is_writable", [True, False])
def test_a_full_index_is_saved_as_in_python(tmp_path: Path, is_writable: bool) -> None:
    batches = [batch(random.Random(size).randbytes(size)) for size in range(4450, 4700)]

    def run(name: str) -> list[Any]:
        cluster, client = start(tmp_path / name, 1)
        with closing(cluster):
            logs = [cluster.brokers[1].partition(index=index).log for index in range(2)]
            results = [produce(client, batches[0], batches[0])]
            if not is_writable:
                (index := logs[1].active_segment.offset_index.path).unlink()
                index.mkdir()
            for each in batches[1:]:
                results.append(produce(client, each, each))
                if results[-1][1][0]:
                    break
            assert results[-1][1] == ((0, 249) if is_writable else (ErrorCode.KAFKA_STORAGE_ERROR, -1))
            return [results, state_of(logs[0])]

    with in_threads() as threads:
        threaded = run("threads")
    with in_python():
        expected = run("python")
    assert threaded == run("loop") == expected
    if is_writable:
        assert threads.counts().appends == 2 * 249


def test_a_follower_saves_a_full_index_as_in_python(tmp_path: Path) -> None:
    def run(name: str) -> Any:
        cluster, client = start(tmp_path / name, 1, 2)
        with closing(cluster):
            for number in range(200):
                produce(client, *[batch(bytes(4500), timestamp=number)] * 2)
                cluster.loop.run(50)
            log = cluster.brokers[2].partition().log
            indexes = log.active_segment.offset_index, log.active_segment.time_index
            assert log.end_offset == 200
            return [(index.path.read_bytes(), index.last) for index in indexes], state_of(log)

    with in_threads() as threads:
        threaded = run("threads")
    with in_python():
        expected = run("python")
    assert threaded == run("loop") == expected
    assert threads.counts().appends == 4 * 199


def test_checksums_are_right_at_each_length() -> None:
    """Up to two rounds of the three lanes. A wrong checksum would only make C leave the batch to Python."""
    value = random.Random(0).randbytes(3200)
    with eager_threads() as threads:
        for first in range(4):
            batches = [batch(value[:size]) for size in range(first, len(value), 4)]
            frame = memoryview(bytearray(frame_of(request_of(*batches), 9)))
            inspect(threads, frame, 0, len(frame))
    assert threads.counts().validated_batches == len(value)


def test_a_full_pool_keeps_the_file_of_a_busy_log_open(tmp_path: Path) -> None:
    cluster, client = start(tmp_path, 1)
    with closing(cluster):
        busy, *others = (cluster.brokers[1].partition(index=index).log.active_segment for index in range(PARTITIONS))
        busy.files.limit = 2
        produce(client, *[batch(bytes(5000))] * PARTITIONS)
        file = busy.file()
        for segment in others:
            segment.file()
            produce(client, batch(bytes(5000)))
        assert busy.file() is file
