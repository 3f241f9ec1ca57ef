"""Hands the moves of a plan to the controller, a few for each broker at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.admin.moves import begin_moves, confirm_moves, replicas_of
from corral.kafka.admin.rebalancing import PlanError
from corral.kafka.admin.replicas import list_reassignments
from corral.kafka.client.errors import ClientError
from corral.kafka.controller.move_queue import MOVES_PER_BROKER, THROTTLED_RATE, MoveQueue, busy_brokers
from corral.system.turns import Turn

if TYPE_CHECKING:
    from corral.kafka.admin.rebalancing import Proposal
    from corral.kafka.admin.throttle import Throttle
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.system.backoff import Backoff

__all__ = ["MOVES_PER_BROKER", "POLL_MAX_S", "POLL_S", "THROTTLED_RATE", "PlanExecutor"]

POLL_S: Final = 0.05
POLL_MAX_S: Final = 2.0
"""Long moves are looked at less often, because each look asks all brokers that they concern."""
_OUTAGE_S: Final = 300.0
"""A plan can take hours, so it has to outlast the failure of a broker or of the controller."""


class PlanExecutor:
    """Only this object knows the moves that wait. Without it the running ones end, and a new plan finds the rest."""

    def __init__(self, proposal: Proposal, throttle: Throttle, rate: int | None, moves_per_broker: int) -> None:
        self._proposal = proposal
        self._throttle = throttle
        self._rate = rate
        survey, moves = proposal.survey, proposal.moves
        self.left = dict(moves)
        """The moves that wait or run."""
        leaders = {partition.topic_partition: partition.leader for partition in survey.state.partitions}
        brokers = {partition: busy_brokers(leaders[partition], move.adding) for partition, move in moves.items()}
        waiting = [partition for partition in moves if partition not in survey.moving]
        self._queue = MoveQueue(waiting, brokers, survey.sizes, moves_per_broker)
        # Moves in progress get their throttle and their new target at once: the old target may be a lost broker.
        self._starting = [partition for partition in moves if partition in survey.moving]
        self._running: list[TopicPartition] = []
        self._outage: Backoff | None = None

    async def begin(self, client: KafkaClient) -> None:
        """Begin the first moves. Raises ClientError."""
        self._starting += await Turn().run(self._queue.take(self._starting))
        await self._hand_over(client)

    async def advance(self, client: KafkaClient) -> bool:
        """Begin further moves in place of ended ones. Returns whether any has ended. Raises ClientError."""
        before = len(self.left)
        try:
            await self._collect_ended(client)
            if self._starting:
                await self._require_unchanged(client)
                await self._hand_over(client)
        except ClientError as error:
            self._outage = self._outage or client.backoff(_OUTAGE_S)
            if not error.is_retriable or self._outage.expired:
                raise
        else:
            self._outage = None
        return len(self.left) < before

    async def _collect_ended(self, client: KafkaClient) -> None:
        moving = await list_reassignments(client)
        ended = {partition: self.left[partition] for partition in self._running if partition not in moving}
        if not ended:
            return
        # A move that an operator has cancelled ends the whole plan.
        await confirm_moves(client, ended)
        await self._throttle.exclude(client, ended)
        self._running = [partition for partition in self._running if partition in moving]
        for partition in ended:
            del self.left[partition]
        self._starting += await Turn().run(self._queue.take([*self._running, *self._starting]))

    async def _require_unchanged(self, client: KafkaClient) -> None:
        """An old plan must not undo what another tool has done since. An attempt that failed may have taken effect."""
        for partition, replicas in (await replicas_of(client, self._starting)).items():
            move = self.left[partition]
            if set(replicas) not in map(set, (move.original, move.replicas, move.target)):
                raise PlanError(f"the replicas of {partition} were changed after the plan was made")

    async def _hand_over(self, client: KafkaClient) -> None:
        changes = self._proposal.changes
        part = self._proposal._replace(
            changes={partition: changes[partition] for partition in self._starting if partition in changes},
            moves={partition: self.left[partition] for partition in self._starting},
        )
        await begin_moves(client, part, self._throttle, self._rate)
        self._running += self._starting
        self._starting = []
