"""Metrics for what keeps clients waiting without an error: hung disks and hanging transactions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.system.metrics.exposition import GAUGE, Metric, Sample

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.kafka.server.broker import Broker


def stall_metrics(broker: Broker) -> Iterator[Metric]:
    """The metrics of a running broker. They need no disk."""
    disks = broker.serving.stalled_disks
    yield Metric(
        "corral_storage_stalled_seconds",
        GAUGE,
        [Sample(disks.stalled_s(each), {"directory": str(each.path)}) for each in broker.logs.directories],
        "How long the disk of a log directory has not responded; 0 below log.dir.stall.timeout.ms.",
    )
    undecided = broker.serving.coordinators.transactions.suspects.undecided()
    samples = [
        Sample(
            1,
            {
                "topic": each.partition.topic,
                "partition": str(each.partition.index),
                "start_offset": str(each.transaction.start_offset),
            },
        )
        for each in undecided
    ]
    yield Metric(
        "corral_transactions_undecided",
        GAUGE,
        [Sample(len(undecided)), *samples],
        "Hanging transactions that an operator has to end: their number, and one sample for each.",
    )
