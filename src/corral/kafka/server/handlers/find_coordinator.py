"""FindCoordinator: which broker coordinates a group, a transactional id, or a partition of a share group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.controller.topics import TopicError
from corral.kafka.metadata.internal_topics import OFFSETS, SHARE_GROUPS, TRANSACTIONS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import FindCoordinator, FindCoordinatorRequest, FindCoordinatorResponse
from corral.kafka.replication.coordinators import coordinator_partition

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker
    from corral.kafka.server.requests.request import Request

_TOPICS: Final = {0: OFFSETS, 1: TRANSACTIONS, 2: SHARE_GROUPS}
"""The internal topic by type of key. The leader of the key's partition is its coordinator."""
_SEVERAL_KEYS: Final = 4
_CREATION_WAIT_MS: Final = 5000
_SINGLE_BROKER: Final = {
    OFFSETS: "offsets.topic.replication.factor=1",
    TRANSACTIONS: "transaction.state.log.replication.factor=1 and transaction.state.log.min.isr=1",
    SHARE_GROUPS: "share.coordinator.state.topic.replication.factor=1 and share.coordinator.state.topic.min.isr=1",
}


async def find_coordinator(broker: Broker, request: Request) -> None:
    """The first request for a kind of coordinator creates its topic."""
    message = request.message
    assert isinstance(message, FindCoordinatorRequest)
    topic = _TOPICS.get(message.key_type)
    keys = message.coordinator_keys if request.version >= _SEVERAL_KEYS else [message.key]
    error = ErrorCode.NONE if topic else ErrorCode.INVALID_REQUEST
    if topic and not broker.metadata.partition_count(topic):
        error = await create_internal_topic(broker, topic)
    found = [_find(broker, request, topic or "", key, error) for key in keys]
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


async def create_internal_topic(broker: Broker, topic: str) -> ErrorCode:
    """Create a topic of a coordinator, and wait until it has leaders."""
    creation = broker.member.topics
    try:
        await creation.create_automatically(topic)
    except TopicError as error:
        # There may be too few brokers yet. The client asks again.
        is_too_few = error.code == ErrorCode.INVALID_REPLICATION_FACTOR
        remedy = f" Start more brokers, or for a single one set {_SINGLE_BROKER[topic]}." if is_too_few else ""
        broker.complaints.warn(
            topic, "cannot create %s, so its coordinator serves no clients: %s%s", topic, error, remedy
        )
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    await creation.wait_until(lambda: _has_leaders(broker, topic), _CREATION_WAIT_MS)
    return ErrorCode.NONE


def _has_leaders(broker: Broker, topic: str) -> bool:
    count = broker.metadata.partition_count(topic)
    return count > 0 and broker.metadata.has_leaders(topic, range(count))


def _find(broker: Broker, request: Request, topic: str, key: str, error: ErrorCode) -> FindCoordinator:
    count = broker.metadata.partition_count(topic)
    endpoint = None
    leader = -1
    if not error and count:
        leader = broker.metadata.leader(topic, coordinator_partition(key, count))
        endpoint = broker.metadata.endpoint(leader, request.listener)
    if endpoint is None:
        code = error or ErrorCode.COORDINATOR_NOT_AVAILABLE
        return FindCoordinator(key=key, node_id=-1, port=-1, error_code=code, error_message=None)
    return FindCoordinator(key=key, node_id=leader, host=endpoint.host, port=endpoint.port, error_message=None)


HANDLERS = {FindCoordinatorRequest: find_coordinator}
