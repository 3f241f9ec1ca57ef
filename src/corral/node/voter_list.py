"""Which voters a controller starts with, if its file and its directory disagree. No I/O.

A majority of a changed list need not include a voter of the last commit, and two lists can have two leaders. Only a
single voter may get others: it has every commit, and empty voters elect no leader without hearing it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from corral.kafka.server.config.node import BOOTSTRAP, VOTERS
from corral.node.record import QuorumRecord
from corral.system.errors import StorageError
from corral.system.net.address import Address

if TYPE_CHECKING:
    from corral.kafka.kraft.takeover import Takeover
    from corral.kafka.server.config.node import NodeSettings


class ChangedVotersError(StorageError):
    """The file names other voters than those that have committed the metadata."""

    def __init__(self, node: NodeSettings, stored: QuorumRecord) -> None:
        former = ",".join(f"{node_id}@{address}" for node_id, address in sorted(stored.voters.items()))
        super().__init__(
            f"{VOTERS} has the ids {sorted(node.voters)}, but this metadata belongs to the voters {former}. Nothing was"
            f" changed. Check the volume, or set that list again. To change the voters, replace the key by {BOOTSTRAP}"
            " on all controllers, and use `kafka-metadata-quorum.sh add-controller` or `remove-controller`",
            node.metadata_directory,
        )
        self.stored = stored
        self.has_new_majority = 2 * len(node.voters.keys() - stored.voters.keys()) > len(node.voters)
        """Whether the added voters could begin a cluster by themselves."""


def choose_record(
    node: NodeSettings, stored: QuorumRecord | None, takeover: Takeover | None, epoch: int | None
) -> QuorumRecord:
    """As in Kafka, a dynamic quorum stays dynamic, and a static one becomes dynamic when the file drops its voters.

    ``epoch`` is that of the controller's data; None if it has none, -1 if it is unknown. Raises ChangedVotersError.
    """
    if stored is None:
        if node.voters:
            return QuorumRecord(node.voters, is_dynamic=False)
        if takeover is not None:
            return QuorumRecord({node_id: Address(host, port) for node_id, host, port in takeover.voters})
        return QuorumRecord({node.node_id: node.own_address} if node.names_only_itself else {})
    if stored.is_dynamic and stored.voters:
        return stored
    if epoch not in (None, -1) and stored.alone_in_epoch == epoch and node.node_id in stored.voters:
        # The longer list has never had a leader, so it can be taken back.
        stored = replace(stored, voters={node.node_id: stored.voters[node.node_id]}, alone_in_epoch=None)
    if not node.voters:
        return replace(stored, is_dynamic=True)
    record = replace(stored, voters=node.voters, is_dynamic=False)
    if epoch is None or stored.voters.keys() == node.voters.keys():
        return record
    if stored.voters.keys() != {node.node_id}:
        raise ChangedVotersError(node, stored)
    return replace(record, alone_in_epoch=epoch)
