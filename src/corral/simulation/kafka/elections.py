"""Who leads, as the coordination service has it.

Only the last controller may change that. Only a member of the ISR may lead, unless the topic allows more.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from corral.kafka.metadata.znodes import CONTROLLER_EPOCH, NO_LEADER, PartitionState, state_path
from corral.simulation.kafka.invariants import Invariant
from corral.simulation.kafka.testimony import PARTITIONS, TOPIC
from corral.zookeeper.tree.znode import STAT_SIZE

if TYPE_CHECKING:
    from corral.simulation.kafka.computers import CoordinationComputer, NodeComputer
    from corral.simulation.kafka.invariants import Broke

_PATHS: Final = tuple(state_path(TOPIC, partition).encode() for partition in range(PARTITIONS))
_CONTROLLER_EPOCH: Final = CONTROLLER_EPOCH.encode()
_MZXID: Final = slice(-STAT_SIZE + 8, -STAT_SIZE + 16)
"""Where the body of a znode has the number of its last change."""


class Elections:
    """See the module. :meth:`look` is called after each step of a coordination server."""

    def __init__(self, broke: Broke, *, allows_unclean: bool) -> None:
        self.unclean: defaultdict[int, set[int]] = defaultdict(set)
        """By partition: the epochs of leaders that were not in sync."""
        self._broke = broke
        self._allows_unclean = allows_unclean
        self._states: list[PartitionState | None] = [None] * PARTITIONS
        self._controller_epoch = 0
        self._controller_change = b""
        self._changes = [b""] * PARTITIONS
        """By partition: the number of the last change."""

    def look(self, computer: CoordinationComputer | NodeComputer) -> None:
        """Note what is new."""
        database = computer.database
        if database is None or not hasattr(database, "tree"):
            # It is not open yet.
            return
        nodes = database.tree.nodes
        controller = nodes.get(_CONTROLLER_EPOCH)
        if controller is not None and (change := controller.body[_MZXID]) > self._controller_change:
            self._controller_change = change
            self._controller_epoch = int(controller.data or b"0")
        for partition, path in enumerate(_PATHS):
            node = nodes.get(path)
            # Some members of an ensemble are behind others.
            if node is not None and (change := node.body[_MZXID]) > self._changes[partition]:
                self._changes[partition] = change
                state = PartitionState.decode(path.decode(), node.data or b"")
                if change > self._controller_change and state.controller_epoch < self._controller_epoch:
                    self._broke(
                        Invariant.ONE_CONTROLLER,
                        f"that of epoch {state.controller_epoch} writes {state} for partition {partition} in epoch"
                        f" {self._controller_epoch}",
                    )
                self._note(partition, state)

    def _note(self, partition: int, state: PartitionState) -> None:
        before = self._states[partition]
        self._states[partition] = state
        if before is None or state.leader in (NO_LEADER, *before.isr, *before.elr):
            return
        self.unclean[partition].add(state.leader_epoch)
        if not self._allows_unclean:
            self._broke(
                Invariant.COMPLETE_LEADER,
                f"broker {state.leader} is elected for partition {partition} in epoch {state.leader_epoch}, but only"
                f" {before.isr} are in sync",
            )
