"""Markers are appended, refused and acknowledged alike with the C extension and without it."""

import random
from contextlib import suppress
from types import SimpleNamespace

import pytest

from corral.kafka.log.errors import AppendError
from corral.kafka.metadata.internal_topics import OFFSETS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import WritableTxnMarker
from corral.kafka.records.batch import TRANSACTIONAL
from corral.kafka.server.coordinators.suspect_transactions import SuspectTransactions
from corral.kafka.server.handlers import markers
from corral.system.native import NATIVE
from tests.support.kafka.data_path import use_python
from tests.support.kafka.native_appends import state_of
from tests.support.kafka.record_batches import batch
from tests.support.kafka.replica_cluster import ReplicaCluster

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")

KEYS = [("single", 0), ("replicated", 0), (OFFSETS, 0), ("unknown", 0)]


def end_transactions(directory, seed):
    rng, history, results = random.Random(seed), [], []
    cluster = ReplicaCluster(directory, seed, min_insync_replicas=2, segment_bytes=4000)
    cluster.start(1, 2)
    broker = cluster.brokers[1]
    for topic in ("single", OFFSETS):
        broker.lead(1, 0, [1], replicas=[1], topic=topic, topic_id=topic[0].encode() * 16)
    handlers = markers.MarkerHandlers(
        broker.clock,
        SimpleNamespace(
            complete_transaction=lambda *arguments, is_committed: history.append((arguments, is_committed))
        ),
        SimpleNamespace(partition=lambda *_: None),
        broker.replicas,
        SimpleNamespace(
            transaction_ended=lambda *arguments: history.append(arguments),
            suspects=SuspectTransactions(broker.replicas),
        ),
    )
    epoch = 1
    for step in range(150):
        if step % 10 == 0:
            leader, isr = rng.choice(((1, [1, 2]),) * 4 + ((1, [1]), (2, [1, 2])))
            fields = {"topic": "replicated", "topic_id": b"r" * 16, "replicas": [1, 2], "partition_epoch": step}
            cluster.lead(leader, step, isr, **fields)
        keys = rng.sample(KEYS, rng.randint(1, 4))
        for key in keys:
            partition = broker.replicas.find(*key)
            if partition is not None and partition.is_leader and rng.random() < 0.9:
                known = partition.log.producers.get(7)
                sequence = known.last_sequence + 1 if known and known.epoch == epoch else 0
                fields = {"producer_id": 7, "producer_epoch": epoch, "base_sequence": sequence}
                with suppress(AppendError):
                    partition.append(bytearray(batch(b"value", attributes=TRANSACTIONAL, **fields)), 1000)
        version = rng.choice((0, 2))
        epoch += version == 2
        marker = WritableTxnMarker(
            producer_id=7,
            producer_epoch=epoch - (rng.random() < 0.1),
            transaction_result=rng.random() < 0.9,
            coordinator_epoch=max(step // 20 - (rng.random() < 0.1), 0),
            transaction_version=version,
        )
        handlers.append(marker, keys, lambda failures, step=step: results.append((step, failures)))
        history.append(len(results))
        cluster.loop.run(rng.choice((0, 2, 30)))
    history += [state_of(partition.log) for partition in broker.replicas]
    cluster.close()
    return history, results


@pytest.mark.parametrize("seed", range(3))
def test_markers_are_alike(tmp_path, monkeypatch, seed):
    history, results = end_transactions(tmp_path / "c", seed)
    use_python(monkeypatch)
    monkeypatch.setattr(markers, "_native", None)
    assert (history, results) == end_transactions(tmp_path / "python", seed)
    assert any(not failures for _, failures in results)
    codes = {code for _, failures in results for code in failures.values()}
    assert codes >= {ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
