"""The compiled module against the Python code, for the records of the broker: same requests, same files and answers."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import pytest

from corral.kafka.log import partition_log, time_search
from corral.kafka.log.cleaner import compaction
from corral.kafka.log.cleaner.key_offsets import KeyOffsets
from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import HEADER_BYTES, Record, build_batch, checksum
from corral.kafka.records.compression import Codec, compress
from corral.system.native import NATIVE
from tests.support.kafka import compaction as compacted
from tests.support.kafka.native_appends import append_all
from tests.support.kafka.record_batches import batch, from_producer, marker
from tests.support.kafka.time_search import offset_for_time

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no compiled module")

CONFIGS = [
    LogConfig(segment_bytes=20_000, index_interval_bytes=500),
    LogConfig(segment_bytes=3000, index_interval_bytes=150, segment_index_bytes=64),
    LogConfig(max_message_bytes=300),
    LogConfig(cleanup_policy="compact"),
]


class Batches:
    """Random batches, most of them good. Each producer mostly goes on where it was."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.sequences: dict[int, int] = {}
        self.epochs: dict[int, int] = {}

    def draw(self) -> bytes:
        chance = self.chance
        values = [chance.randbytes(chance.choice((0, 5, 50, 100))) for _ in range(chance.choice((1, 1, 2, 10)))]
        kind = chance.random()
        if kind < 0.4:
            codec = chance.choice((Codec.NONE, Codec.NONE, Codec.GZIP, Codec.LZ4, Codec.ZSTD, Codec.SNAPPY))
            key = chance.choice((None, b"k"))
            out = batch(*values, timestamp=chance.choice((1000, 1000, 2000, 999)), key=key, codec=codec)
        elif kind < 0.95:
            producer = chance.randrange(3)
            if chance.random() < 0.03:
                self.epochs[producer] = self.epochs.get(producer, 0) + chance.choice((1, 1, -1))
                self.sequences[producer] = 0
            sequence = self.sequences.get(producer, 0)
            if chance.random() < 0.1:
                sequence += chance.choice((1, -1, -len(values)))
            else:
                self.sequences[producer] = sequence + len(values)
            in_transaction = chance.random() < 0.03
            epoch = self.epochs.get(producer, 0)
            out = from_producer(sequence, *values, producer=producer, epoch=epoch, in_transaction=in_transaction)
        else:
            out = marker(commit=True, producer=chance.randrange(3))
        return self._damage(out) if chance.random() < 0.15 else out

    def _damage(self, good: bytes) -> bytes:
        chance = self.chance
        out = bytearray(good)
        for _ in range(chance.randrange(1, 4)):
            position = chance.randrange(len(out))
            if chance.random() < 0.8:
                out[position] = chance.choice((0, 1, 0x7F, 0x80, 0xFF, chance.randrange(256)))
            elif chance.random() < 0.5:
                out.insert(position, chance.randrange(256))
            else:
                del out[position]
        if len(out) > 61 and chance.random() < 0.8:
            # Damage that no checksum shows.
            out[8:12] = (len(out) - 12).to_bytes(4)
            out[17:21] = checksum(out).to_bytes(4)
        return bytes(out)


@pytest.mark.parametrize("seed", range(8))
def test_the_same_batches_make_the_same_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    chance = random.Random(seed)
    source = Batches(chance)
    batches = [(source.draw(), step // 100) for step in range(400)]
    config = CONFIGS[seed % len(CONFIGS)]
    compiled = append_all(tmp_path / "compiled-0", config, batches)
    monkeypatch.setattr(partition_log, "_append", None)
    in_python = append_all(tmp_path / "python-0", config, batches)
    for index, (one, other) in enumerate(zip(compiled, in_python, strict=True)):
        assert one == other, index


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4, Codec.GZIP])
def test_every_record_of_a_batch_is_checked(tmp_path: Path, codec: Codec) -> None:
    good = batch(*[b"value"] * 40)
    plain = bytearray(good[HEADER_BYTES:])
    plain[-7] += 2  # the length of the last record's value
    bad = bytearray(good[:HEADER_BYTES] + compress(codec, bytes(plain)))
    bad[22] = codec
    bad[8:12] = (len(bad) - 12).to_bytes(4)
    bad[17:21] = checksum(bad).to_bytes(4)
    log = PartitionLog.open(tmp_path / "t-0", now_ms=0)
    for before in (0, 40):
        with pytest.raises(AppendError) as caught:
            log.append(bad, leader_epoch=0, now_ms=0)
        assert caught.value.code == ErrorCode.INVALID_RECORD
        assert log.end_offset == before
        log.append(bytearray(good), leader_epoch=0, now_ms=0)


@pytest.mark.parametrize("seed", range(4))
def test_compaction_and_search_find_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    def run(directory: Path) -> list[Any]:
        chance = random.Random(seed)
        log = compacted.opened(directory, segment_bytes=5000)
        for _ in range(60):
            records = [
                Record(
                    at,
                    1000 + chance.randrange(300),
                    b"key%d" % chance.randrange(30) * chance.choice((1, 10)),
                    None if chance.random() < 0.1 else chance.randbytes(30),
                )
                for at in range(chance.randrange(1, 20))
            ]
            codec = chance.choice((Codec.NONE, Codec.ZSTD))
            log.append(build_batch(records, codec=codec), leader_epoch=0, now_ms=0)
        found: list[Any] = [offset_for_time(log, each, log.end_offset - 5) for each in range(990, 1310, 7)]
        compacted.compact(log)
        found.append(compacted.batches(log))
        compacted.compact(log, now_ms=1000)
        found.append(compacted.batches(log))
        return found

    compiled = run(tmp_path / "compiled")
    monkeypatch.setattr(time_search, "_find_since", None)
    monkeypatch.setattr(compaction, "make_key_offsets", KeyOffsets)
    in_python = run(tmp_path / "python")
    for index, (one, other) in enumerate(zip(compiled, in_python, strict=True)):
        assert one == other, index


def test_key_offsets_are_kept_while_their_table_grows() -> None:
    """Enough keys to reach the last slots of each size of the table, where the sanitizer sees an overflow."""
    offsets = NATIVE.KeyOffsets(bytes(16))
    keys = [b"%d" % number * (1 + number % 7) for number in range(30_000)]
    last = {key: offset for offset, key in enumerate(keys)}
    for offset, key in enumerate(keys):
        offsets.set(key, offset)
    assert len(offsets) == len(last)
    assert all(offsets.is_older(key, offset - 1) and not offsets.is_older(key, offset) for key, offset in last.items())
