"""Tells the operator which partitions wait for which brokers, and which have got a leader without proof."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.kafka.protocol.partitions import PartitionKey

log: Final = logging.getLogger(__name__)

_NAMES_SHOWN: Final = 5


def log_waiting(waiting: Mapping[tuple[int, ...], Sequence[PartitionKey]]) -> None:
    """``waiting`` has the partitions without a leader, by the brokers that they wait for."""
    for brokers, partitions in waiting.items():
        log.warning(
            "%s: no leader, because no running replica is known to have every acknowledged record. Waiting for %s. "
            "If that is lost for good, accept the loss with `corral topic elect --unclean -b HOST:PORT`",
            *(_names(partitions), " and ".join(f"broker {broker}" for broker in brokers)),
        )


def log_unproven(partitions: Sequence[PartitionKey]) -> None:
    """These partitions have got a leader after all replicas were compared."""
    if partitions:
        log.warning(
            "%s: no replica was known to be complete, so the best log of all replicas leads. Records that none of "
            "them has kept are lost",
            _names(partitions),
        )


def _names(partitions: Sequence[PartitionKey]) -> str:
    shown = ", ".join(f"{topic}-{index}" for topic, index in partitions[:_NAMES_SHOWN])
    return shown if len(partitions) <= _NAMES_SHOWN else f"{shown} and {len(partitions) - _NAMES_SHOWN} more"
