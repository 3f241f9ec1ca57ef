"""What a leader's check of one batch costs, and for how much of that time it holds the GIL."""

import ctypes
import random
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial

from bench.harness.bench import Bench
from bench.harness.report import Section, Table, number
from bench.harness.sides import REPOSITORY
from corral.kafka.log.append.validation import BatchRules
from corral.kafka.log.config import LogConfig
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.results import Origin
from corral.kafka.records.batch import Record, build_batch
from corral.kafka.records.budget import Budget
from corral.kafka.records.compression import Codec

_VALUE_BYTES = 300
_LARGE_RECORDS = 3000
_SMALL_RECORDS = 3
_SAMPLES = 200
_PERIOD_S = 0.001
_APPENDS = 3000


def measure(bench: Bench) -> list[Section]:
    """In this process, without a broker."""
    large = Table(("large batch", "CPU, ms", "with the GIL, %"))
    sampler = _load_sampler(bench)
    for title, check in _large_checks():
        cpu_s, share = _sample(sampler, check)
        large.rows.append((title, number(cpu_s * 1000), f"{share * 100:.0f}"))
    small = Table(("small batch", "CPU of check and append, µs"))
    for codec in Codec:
        with bench.directory() as directory:
            small.rows.append(
                (codec.name.lower(), number(_append_s(PartitionLog.open(directory, now_ms=0), codec) * 1e6))
            )
    how = (
        f"A large batch has {_LARGE_RECORDS:,} records of {_VALUE_BYTES} bytes, a small one {_SMALL_RECORDS}. "
        f"The share with the GIL is that of {_SAMPLES} samples of the profiling timer."
    )
    return [Section("Validation", how, [large, small])]


def _batch(count: int, codec: Codec) -> bytearray:
    rng = random.Random(1)
    values = (bytes(rng.choices(b"abcdefghijklmnop", k=_VALUE_BYTES // 3)) * 3 for _ in range(count))
    return bytearray(
        build_batch([Record(at, 0, b"key-%d" % at, value) for at, value in enumerate(values)], codec=codec)
    )


def _large_checks() -> Iterator[tuple[str, Callable[[], object]]]:
    def check(batch: bytearray, compression: str) -> Callable[[], object]:
        rules = BatchRules(LogConfig(compression_type=compression))
        return partial(rules.admit, batch, Origin.CLIENT, 0, Budget())

    plain = _batch(_LARGE_RECORDS, Codec.NONE)
    for codec in Codec:
        if name := codec and codec.name.lower():
            yield f"{name}, validated", check(_batch(_LARGE_RECORDS, codec), "producer")
            yield f"uncompressed, stored as {name}", check(plain, name)


def _load_sampler(bench: Bench) -> ctypes.CDLL:
    library = bench.base / "gil_samples.so"
    source = REPOSITORY / "bench" / "load" / "gil_samples.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", library, source], check=True)
    return ctypes.CDLL(str(library))


def _sample(sampler: ctypes.CDLL, check: Callable[[], object]) -> tuple[float, float]:
    """CPU seconds of one check, and the share of them with the GIL."""
    samples, with_gil = (ctypes.c_int.in_dll(sampler, name) for name in ("samples", "samples_with_gil"))
    check()
    sampler.begin_sampling()
    signal.setitimer(signal.ITIMER_PROF, _PERIOD_S, _PERIOD_S)
    begun_s, checks = time.thread_time(), 0
    while samples.value < _SAMPLES:
        check()
        checks += 1
    signal.setitimer(signal.ITIMER_PROF, 0)
    return (time.thread_time() - begun_s) / checks, with_gil.value / samples.value


def _append_s(log: PartitionLog, codec: Codec) -> float:
    batch = _batch(_SMALL_RECORDS, codec)
    log.append(batch.copy(), leader_epoch=0, now_ms=0)
    begun_s = time.thread_time()
    for _ in range(_APPENDS):
        log.append(batch.copy(), leader_epoch=0, now_ms=0)
    cost_s = (time.thread_time() - begun_s) / _APPENDS
    log.release()
    return cost_s
