"""Applies LeaderAndIsr, UpdateMetadata and StopReplica, whether the controller runs on this broker or on another."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.metadata.cache import COMPLETE, deleted_topics
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.brokers import (
    LeaderAndIsrRequest,
    StopReplicaRequest,
    UpdateMetadataRequest,
    UpdateMetadataResponse,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.kafka.groups.coordinator import GroupCoordinator
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.protocol.schema import Message
    from corral.kafka.replication.replicas import Replicas
    from corral.kafka.server.coordinators.share_groups import ShareGroups
    from corral.kafka.server.log_ownership import LogOwnership
    from corral.kafka.tiers.tiers import Tiers


@dataclass(frozen=True, slots=True)
class ControllerMessages:
    """See the module."""

    groups: GroupCoordinator
    metadata: MetadataCache
    ownership: LogOwnership
    replicas: Replicas
    share_groups: ShareGroups
    tiers: Tiers | None

    def apply(self, request: Message, done: Callable[[Message | None], None]) -> None:
        """Apply a request of the controller, and call ``done`` with the response."""
        if isinstance(request, LeaderAndIsrRequest):
            done(self.replicas.apply_leader_and_isr(request))
        elif isinstance(request, UpdateMetadataRequest):
            done(self._update_metadata(request))
        elif isinstance(request, StopReplicaRequest):
            self.ownership.stop_replicas(request, done)

    def _update_metadata(self, request: UpdateMetadataRequest) -> UpdateMetadataResponse:
        if request.controller_epoch < self.metadata.controller_epoch:
            return UpdateMetadataResponse(error_code=ErrorCode.STALE_CONTROLLER_EPOCH)
        if request.type == COMPLETE:
            self.replicas.remove_strays(request.topic_states)
        deleted = {topic for topic, _ in self.metadata.update(request)}
        deleted -= self.metadata.topics.keys()
        if deleted:
            self.groups.topics_deleted(deleted)
            self.share_groups.topics_deleted()
        if self.tiers is not None:
            topic_ids = {topic.topic_name: topic.topic_id for topic in request.topic_states}
            self.tiers.metadata_received(topic_ids, deleted_topics(request))
        if request.type == COMPLETE:
            self.ownership.review()
        return UpdateMetadataResponse()
