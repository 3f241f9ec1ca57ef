"""A partition's log compared with a plain list, and its parsers fed with garbage."""

import contextlib
import random
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from corral.kafka.log.checkpoints import MetaProperties, read_offsets, read_topic_id
from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.leader_epochs import LeaderEpochs
from corral.kafka.log.partition_log import LastStop, Origin, PartitionLog
from corral.kafka.log.producer_state import snapshot as producer_snapshot
from corral.kafka.log.producer_state import transaction_index
from corral.kafka.log.retention import retain
from corral.kafka.records.compression import Codec
from corral.system.errors import StorageError
from tests.support.kafka.record_batches import batch, content, everything, from_producer, marker

CONFIG = LogConfig(segment_bytes=900, index_interval_bytes=150, retention_bytes=4000)
WITH_GAPS = replace(CONFIG, cleanup_policy=frozenset({"compact", "delete"}))
"""Only in a compacted topic, a start after a crash does not take a gap for lost records."""


@pytest.mark.parametrize("seed", range(6))
def test_a_log_behaves_like_a_list(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    directory = tmp_path / "t-0"
    log = PartitionLog.open(directory, CONFIG, now_ms=0)
    model: dict[int, bytes] = {}
    """The records by offset."""
    starts: list[int] = []
    """Where the batches begin."""
    start = end = epoch = 0
    for step in range(300):
        action = chance.random()
        if action < 0.75:
            values = [b"%d" % step] * chance.randrange(1, 6)
            gap = chance.randrange(3) if chance.random() < 0.2 else 0
            if gap:
                # What follows is damaged, and has to leave no trace.
                garbage = chance.choice([b"", b"", bytes(100)])
                with contextlib.suppress(AppendError):
                    log.append_as_follower(batch(*values, offset=end + gap, leader_epoch=epoch) + garbage, now_ms=0)
            else:
                codec = chance.choice([Codec.NONE, Codec.LZ4])
                assert log.append(batch(*values, codec=codec), leader_epoch=epoch, now_ms=0).first_offset == end
            starts.append(end + gap)
            model |= enumerate(values, end + gap)
            end += gap + len(values)
            log.advance_high_watermark(end)
        elif action < 0.80:
            # Followers truncate where a batch of the leader begins. A gap before it would be forgotten by a restart.
            cut = chance.choice([each for each in starts[-4:] if each >= start and each - 1 in model] or [end])
            log.truncate_to(cut)
            if cut < end:
                model = {offset: value for offset, value in model.items() if offset < cut}
                starts = [each for each in starts if each < cut]
                end = cut
        elif action < 0.84 and start < end:
            start = chance.randrange(start, end)
            log.delete_before(start)
        elif action < 0.88:
            retain(log, 0)
            start = max(start, log.first_stored_offset)
        elif action < 0.92:
            epoch += 1
        elif action < 0.95:
            log.roll(0)
        else:
            is_clean = chance.random() < 0.5
            if is_clean:
                log.close()
            else:
                log.release()
            log = PartitionLog.open(
                directory,
                WITH_GAPS,
                now_ms=0,
                last_stop=LastStop(is_clean, chance.choice([0, log.synced.recovery_point]), start),
            )
            log.config = CONFIG
            log.advance_high_watermark(end)
        assert (log.start_offset, log.end_offset) == (start, end), step
        offset = chance.randrange(start, end + 1)
        upper = chance.choice([end, *starts])
        found = content(log.read(offset, chance.randrange(1, 2000), upper, at_least_one=True))
        expected = [(at, model[at]) for at in sorted(model) if offset <= at < upper]
        assert [each for each in found if each[0] >= offset] == expected[: len([1 for at, _ in found if at >= offset])]
        assert bool(expected) == any(at >= offset for at, _ in found)
    assert everything(log) == [(offset, model[offset]) for offset in sorted(model) if offset >= start]
    log.close()


@pytest.mark.parametrize("seed", range(6))
def test_any_damage_to_the_files_loses_nothing_before_it(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    log = PartitionLog.open(tmp_path / "whole", CONFIG, now_ms=0)
    for value in range(40):
        how = {"in_transaction": value % 20 < 10}
        log.append(from_producer(value, b"value %d" % value, **how), leader_epoch=value // 15, now_ms=0)
        if value % 20 == 9:
            log.append(marker(commit=value < 20), leader_epoch=value // 15, now_ms=0, origin=Origin.COORDINATOR)
    log.close()
    whole = [value for _, value in everything(log)]
    for attempt in range(15):
        directory = tmp_path / f"copy {attempt}"
        shutil.copytree(tmp_path / "whole", directory)
        damaged = chance.choice(sorted(directory.iterdir()))
        data = bytearray(damaged.read_bytes())
        where = chance.randrange(len(data) + 1)
        rest = chance.choice(
            [b"", bytes(100), chance.randbytes(100), bytes([data[where] ^ 1]) if where < len(data) else b""]
        )
        data[where : where + len(rest) if rest else None] = rest
        damaged.write_bytes(data)
        log = PartitionLog.open(directory, CONFIG, now_ms=0)
        # Offsets are not part of the checksum, so a damaged one may be believed.
        found = [value for _, value in everything(log)]
        assert found == whole[: len(found)]
        if damaged.suffix == ".log":
            before = sum(segment.size for segment in log.segments if segment.base_offset < int(damaged.stem))
            assert log.size >= before
        else:
            assert found == whole
        log.append(batch(b"next"), leader_epoch=9, now_ms=0)
        log.close()


def test_garbage_is_refused_with_the_errors_that_callers_expect(tmp_path: Path) -> None:
    chance = random.Random(0)
    log = PartitionLog.open(tmp_path / "t-0", LogConfig(cleanup_policy=frozenset({"compact"})), now_ms=0)
    path = tmp_path / "file"
    samples = [
        b"0\n1\ntopic 0 5\n",
        b"version=0\nbroker.id=1\n",
        b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA",
        b"\0" * 50,
    ]
    good = batch(b"a", b"b", b"c", key=b"k")
    for _ in range(800):
        data = bytearray(chance.choice([*samples, good]))
        for _ in range(chance.randrange(1, 5)):
            data[chance.randrange(len(data))] = chance.randrange(256)
        with contextlib.suppress(AppendError):
            log.append(bytes(data), leader_epoch=0, now_ms=0)
        path.write_bytes(data)
        (tmp_path / "leader-epoch-checkpoint").write_bytes(data)
        for read in (read_offsets, MetaProperties.read, read_topic_id, producer_snapshot.read, transaction_index.read):
            with contextlib.suppress(StorageError):
                read(path)
        with contextlib.suppress(StorageError):
            LeaderEpochs.load(tmp_path)
    log.close()
