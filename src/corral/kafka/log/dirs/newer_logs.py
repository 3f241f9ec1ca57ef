"""Logs that are newer than the cluster's metadata, because the coordination service was restored from a backup.

The restored leader and ISR are then out of date. A replica that followed that leader could truncate acknowledged
records. So the replica stays offline until ``corral recover`` has chosen the leader by the logs.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import replace_file
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from corral.kafka.log.partition_log import PartitionLog

log = logging.getLogger(__name__)

NEEDS_RECOVERY: Final = "needs-recovery"
"""An empty file in the directory of such a log. Elections raise the cluster's epoch, which would hide the problem."""
_ADVICE: Final = (
    "Was the coordination service restored from a backup? Stop all brokers, run `corral recover` for each one, and "
    "start them again"
)


def check_leader_epoch(partition_log: PartitionLog, leader_epoch: int, *, is_replicated: bool) -> None:
    """Compare a log with the first leader epoch that the controller names for it.

    Raises StorageError if the replica must stay offline. A partition with one replica is served: nothing truncates it.
    """
    mark = partition_log.directory / NEEDS_RECOVERY
    latest = partition_log.leader_epochs.latest
    if latest is not None and latest > leader_epoch:
        log.warning(
            "%s has leader epoch %d, but the cluster is only at %d. %s", mark.parent, latest, leader_epoch, _ADVICE
        )
        if is_replicated:
            replace_file(mark, b"", partition_log.filesystem)
    if mark.exists():
        raise StorageError(f"the log is newer than the cluster's metadata, and stays offline. {_ADVICE}", mark.parent)
