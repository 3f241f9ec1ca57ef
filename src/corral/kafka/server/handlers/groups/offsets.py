"""Requests about the offsets that groups have committed."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetDeleteRequest,
    OffsetFetchRequest,
    OffsetFetchRequestTopics,
)
from corral.kafka.server.handlers.groups.classic import caller
from corral.kafka.server.requests.splitting import find_split, handle_in_pieces
from corral.system.turns import in_turns

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable, Mapping

    from corral.kafka.groups.coordinator import GroupCoordinator
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.protocol.schema import Message
    from corral.kafka.server.requests.request import Request
    from corral.system.clock import Clock

_FETCHED_AT_ONCE: Final = 500
_BY_TOPIC_ID_SINCE: Final = 10


@dataclass(frozen=True, slots=True)
class OffsetHandlers:
    """OffsetCommit, OffsetFetch and OffsetDelete (KIP-496)."""

    clock: Clock
    groups: GroupCoordinator
    metadata: MetadataCache

    def commit(self, request: Request, message: OffsetCommitRequest) -> None:
        """Responds when the offsets are replicated."""
        self.groups.offsets.commit(message, caller(request), request.reply, self.clock.monotonic_ms())

    def fetch(self, request: Request, message: OffsetFetchRequest) -> Awaitable[None] | None:
        """Look committed offsets up."""
        # A request for all offsets of several groups has been split, so such a group is the only one.
        asked = message.groups[0] if message.groups else message
        if asked.topics is None:
            committed = self.groups.committed_offsets(asked.group_id)
            if sum(map(len, committed.values())) > _FETCHED_AT_ONCE:
                return self._fetch_all_in_turns(request, message, committed)
        request.reply(self.groups.offsets.fetch(message, caller(request)))
        return None

    async def _fetch_all_in_turns(
        self, request: Request, message: OffsetFetchRequest, committed: Mapping[str, Iterable[int]]
    ) -> None:
        """Name the partitions that have offsets, so that the request can be split."""
        topics: list[Any] = []
        async for name in in_turns(tuple(committed), cost_us=3):
            topic_id = self.metadata.topic_id(name)
            if request.version < _BY_TOPIC_ID_SINCE or any(topic_id):
                indexes = list(committed.get(name, ()))
                topics.append(OffsetFetchRequestTopics(name=name, topic_id=topic_id, partition_indexes=indexes))
        (message.groups[0] if message.groups else message).topics = topics

        async def handle(piece: Message) -> Message:
            assert isinstance(piece, OffsetFetchRequest)
            response = self.groups.offsets.fetch(piece, caller(request))
            request.apply_amendments(response)
            return response

        split = find_split(message)
        if split is None:
            request.reply_amended(await handle(message))
        else:
            request.reply_amended(
                await handle_in_pieces(message, request.version, split, handle, self.clock.monotonic_ms)
            )

    def delete(self, request: Request, message: OffsetDeleteRequest) -> None:
        """Delete committed offsets of topics that no member reads."""
        self.groups.delete_offsets(message, request.reply)
