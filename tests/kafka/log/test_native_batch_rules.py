"""The C extension and the Python code give each batch the same response, and store the same bytes."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

from corral.kafka.log import partition_log
from corral.kafka.log.config import LogConfig
from corral.kafka.log.results import Appended
from corral.kafka.records import summary
from corral.kafka.records.compression import Codec
from corral.system.native import NATIVE
from tests.support.kafka import compaction as compacted
from tests.support.kafka.mutated_batches import mutated_batch, mutated_records
from tests.support.kafka.native_appends import append_all
from tests.support.kafka.odd_batches import CASES, NOW_MS, packed, record
from tests.support.kafka.record_batches import everything
from tests.support.kafka.time_search import offset_for_time

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")

CONFIGS = (
    LogConfig(index_interval_bytes=200),
    LogConfig(segment_bytes=5000, segment_ms=2**63 - 1),
    LogConfig(cleanup_policy=frozenset({"compact"}), message_timestamp_after_max_ms=NOW_MS),
    LogConfig(compression_type="snappy", message_timestamp_type="LogAppendTime"),
)


@pytest.mark.parametrize("seed", range(2))
def test_both_parsers_summarize_alike(seed: int) -> None:
    assert NATIVE is not None
    rng = random.Random(seed)
    well_formed = 0
    for _ in range(3000):
        records = mutated_records(rng)
        arguments = b"".join(records), len(records), rng.choice((NOW_MS, NOW_MS, -1, 2**63 - 1, -(2**63)))
        expected = summary.summarize_in_python(*arguments)
        assert NATIVE.summarize_records(*arguments) == expected, arguments
        well_formed += expected is not None
    assert 500 < well_formed < 2500


@pytest.mark.parametrize("seed", range(len(CONFIGS)))
def test_responses_and_files_are_equal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    batches = [(data, 0) for data, _ in CASES.values()] + [(mutated_batch(rng), 0) for _ in range(600)]
    compiled = append_all(tmp_path / "compiled-0", CONFIGS[seed], batches)
    monkeypatch.setattr(partition_log, "_append", None)
    monkeypatch.setattr(summary, "_summarize", summary.summarize_in_python)
    in_python = append_all(tmp_path / "python-0", CONFIGS[seed], batches)
    for index, (one, other) in enumerate(zip(compiled, in_python, strict=True)):
        assert one == other, index
    assert 100 < sum(isinstance(each, Appended) for each in compiled) < 550


@pytest.mark.parametrize("codec", Codec)
def test_the_fast_path_takes_a_batch_without_a_largest_timestamp(tmp_path: Path, codec: Codec) -> None:
    data, _ = CASES[f"no largest timestamp, {codec.name}"]
    log = partition_log.PartitionLog.open(tmp_path, now_ms=0)
    log.append(data, leader_epoch=0, now_ms=0)
    assert NATIVE is not None
    assert NATIVE.append(log, bytearray(data), 0, 0, True, 0, partition_log.Budget()).first_offset == 3


def test_batches_that_are_parsed_without_the_gil(tmp_path: Path) -> None:
    records = [record(index, index, b"%d" % (index % 5000), bytes(200)) for index in range(6000)]
    log = compacted.opened(tmp_path, segment_bytes=1 << 20)
    log.append(packed(*records, codec=Codec.ZSTD), leader_epoch=0, now_ms=NOW_MS)
    assert offset_for_time(log, NOW_MS + 5999, 6000) == (NOW_MS + 5999, 5999, 0)
    compacted.compact(log, memory_bytes=1 << 24)
    assert [offset for offset, _ in everything(log)] == list(range(1000, 6000))
