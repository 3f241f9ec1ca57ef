"""FindCoordinator: which broker coordinates a group, a transactional id, or a partition of a share group."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.kafka.metadata.internal_topics import OFFSETS, SHARE_GROUPS, TRANSACTIONS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import FindCoordinator, FindCoordinatorRequest, FindCoordinatorResponse
from corral.kafka.protocol.structs import factory_of
from corral.kafka.replication.coordinators import coordinator_partitions

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.protocol.messages.brokers import UpdateMetadataEndpoint
    from corral.kafka.server.coordinators.topics import CoordinatorTopics
    from corral.kafka.server.requests.request import Request

_TOPICS: Final = {0: OFFSETS, 1: TRANSACTIONS, 2: SHARE_GROUPS}
"""The internal topic by type of key. The leader of the key's partition is its coordinator."""
_SEVERAL_KEYS: Final = 4
_new_coordinator: Final = factory_of(FindCoordinator)


@dataclass(frozen=True, slots=True)
class FindCoordinatorHandlers:
    """FindCoordinator, also for several keys at once (KIP-699)."""

    coordinator_topics: CoordinatorTopics
    metadata: MetadataCache

    def find_coordinator(self, request: Request, message: FindCoordinatorRequest) -> Awaitable[None] | None:
        """The first request for a kind of coordinator creates its topic."""
        topic = _TOPICS.get(message.key_type, "")
        if topic and not self.metadata.partition_count(topic):
            return self._create_and_reply(request, message, topic)
        self._reply(request, message, topic, ErrorCode.NONE if topic else ErrorCode.INVALID_REQUEST)
        return None

    async def _create_and_reply(self, request: Request, message: FindCoordinatorRequest, topic: str) -> None:
        self._reply(request, message, topic, await self.coordinator_topics.create(topic))

    def _reply(self, request: Request, message: FindCoordinatorRequest, topic: str, error: ErrorCode) -> None:
        keys = message.coordinator_keys if request.version >= _SEVERAL_KEYS else [message.key]
        found = self._find(request, topic, keys, error)
        if request.version >= _SEVERAL_KEYS:
            request.reply(FindCoordinatorResponse(coordinators=found))
            return
        one = found[0]
        request.reply(
            FindCoordinatorResponse(
                error_code=one.error_code,
                error_message=one.error_message,
                node_id=one.node_id,
                host=one.host,
                port=one.port,
            )
        )

    def _find(self, request: Request, topic: str, keys: list[str], error: ErrorCode) -> list[FindCoordinator]:
        count = 0 if error else self.metadata.partition_count(topic)
        states = self.metadata.topics[topic].partitions if count else {}
        endpoints: dict[int, UpdateMetadataEndpoint | None] = {}
        found = []
        for key, state in zip(keys, map(states.get, coordinator_partitions(keys, count or 1)), strict=True):
            if state is not None and state.leader not in endpoints:
                endpoints[state.leader] = self.metadata.endpoint(state.leader, request.listener)
            if state is None or (at := endpoints[state.leader]) is None:
                code = error or ErrorCode.COORDINATOR_NOT_AVAILABLE
                result = _new_coordinator(key=key, node_id=-1, port=-1, error_code=code, error_message=None)
            else:
                result = _new_coordinator(key=key, node_id=state.leader, host=at.host, port=at.port, error_message=None)
            found.append(result)
        return found
