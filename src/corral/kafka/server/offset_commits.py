"""OffsetCommit without message objects, for consumers that commit after each poll.

The C extension parses the request (``native/broker/offset_commit.c``). A request that would get any error before its
records are written is left to the declared message and its handler, which are the reference.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.protocol.messages.offsets import OffsetCommitResponse
from corral.kafka.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from corral.kafka.groups.offsets.requests import OffsetRequests
    from corral.kafka.protocol.errors import ErrorCode
    from corral.kafka.security.authorizer import Authorizer, Subject
    from corral.kafka.server.requests.responding import Responder
    from corral.system.clock import Clock


@dataclass(frozen=True, slots=True)
class OffsetCommits:
    """See the module."""

    authorizer: Authorizer | None
    clock: Clock
    offsets: OffsetRequests

    def try_commit(self, responder: Responder, data: memoryview, position: int) -> bool:
        """Handle the request whose body begins at ``position``. False if it is left to the handler."""
        parsed = self.offsets.parse_commit(data, position, responder.version)
        if parsed is None:
            return False
        group_id, member_id, instance_id, epoch, topics, offsets, records, response = parsed
        if self.authorizer is not None and not _may_commit(self.authorizer, responder.connection, group_id, topics):
            return False
        group = self.offsets.accepting_group(
            group_id, member_id, instance_id, epoch, responder.version, self.clock.monotonic_ms()
        )
        if group is None:
            return False

        def respond(error: ErrorCode) -> None:
            responder.send(_with_error(response, responder.version, error) if error else response)

        self.offsets.store(group, offsets, records, respond)
        return True


def _may_commit(authorizer: Authorizer, client: Subject, group_id: str, topics: list[str]) -> bool:
    """Whether everything is allowed, and no decision has to be logged."""
    return (
        not authorizer.logs_everything
        and authorizer.allows(client, Operation.READ, ResourceType.GROUP, group_id)
        and all(authorizer.allows(client, Operation.READ, ResourceType.TOPIC, topic) for topic in topics)
    )


def _with_error(encoded: bytes, version: int, error: ErrorCode) -> OffsetCommitResponse:
    response = OffsetCommitResponse.decode(encoded, version)
    for topic in response.topics:
        for partition in topic.partitions:
            partition.error_code = error
    return response
