"""The start of a broker after ``kill -9``, with many small batches to check."""

import time
from collections.abc import Iterator

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.brokers import Broker, BrokerSide, chosen_sides, running_broker, until
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds
from bench.harness.programs import Figures
from bench.harness.report import Section
from bench.harness.results import Result
from corral.kafka.log.files import LOG, file_name
from corral.kafka.records.keyed import keyed_batch

_TOPIC = "recovered"
_BATCHES = 2_000_000
_PRODUCERS = 10
_SESSION_S = 4


def measure(bench: Bench) -> list[Section]:
    """The CPU per batch is what the start costs beyond one with an empty log."""
    segment = b"".join(_batches())
    title = f"{_BATCHES:,} batches of one record from {_PRODUCERS} idempotent producers, {len(segment) / 1e6:.0f} MB"
    result = Result("recovery", "small-batches", title)
    sides = chosen_sides(bench)
    for round_number in range(1, bench.rounds + 1):
        for side in sides:
            figures = _recover(bench, side, segment)
            result.add(side.name, figures)
            say(f"round {round_number}, {side.name}: {figures}")
    return [results.section("recovery", [results.keep(bench, result)])]


def _batches() -> Iterator[bytearray]:
    now_ms = int(time.time() * 1000)
    for offset in range(_BATCHES):
        sequence, producer_id = divmod(offset, _PRODUCERS)
        batch = keyed_batch([(b"key", bytes(22))], now_ms + offset // 10_000, 0, producer_id, 0, sequence)
        batch[:8], batch[12:16] = offset.to_bytes(8), bytes(4)  # what a leader assigns: offset and leader epoch
        yield batch


def _recover(bench: Bench, side: BrokerSide, segment: bytes) -> Figures:
    with running_broker(bench, side, side.session_timeout(_SESSION_S)) as broker:
        broker.create_topic(_TOPIC, 1)
        until(lambda: broker.accepts(_TOPIC, 0))
        _, empty_cpu_s = _restart(broker, side, b"")
        took_s, cpu_s = _restart(broker, side, segment)
    return {"batch_us": (cpu_s - empty_cpu_s) * 1e6 / _BATCHES, "outage_ms": took_s * 1000}


def _restart(broker: Broker, side: BrokerSide, segment: bytes) -> tuple[float, float]:
    """Seconds and CPU seconds until a record is acknowledged. Writing the file is much faster than producing it."""
    broker.kill()
    path = broker.log_directory / f"{_TOPIC}-0" / file_name(0, LOG)
    if segment:
        path.write_bytes(segment)
    if side.is_jvm and not side.is_kraft:
        time.sleep(_SESSION_S + 2)  # it would refuse to start while its old session exists
    begun_s = time.monotonic()
    broker.start()
    broker.wait_until_answering()
    until(lambda: broker.accepts(_TOPIC, 0))
    took_s, cpu_s = time.monotonic() - begun_s, cpu_seconds(broker.process.pid)
    if path.stat().st_size <= len(segment):
        raise BenchError(f"{side.name} has not kept the batches")
    return took_s, cpu_s
