"""Kafka's messages: bytes made with Kafka's own classes, every version there and back, and any garbage."""

import contextlib
import random

import pytest

from corral.kafka.protocol.messages.cluster import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    ApiVersionsSupportedFeatureKey,
    FinalizedFeatureKey,
    MetadataRequest,
    MetadataRequestTopic,
)
from corral.kafka.protocol.messages.common import HeartbeatAssignment, TopicIdPartitions
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from corral.kafka.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from corral.kafka.protocol.messages.groups import JoinGroupRequest, JoinGroupResponse
from corral.kafka.protocol.messages.transactions import EndTxnRequest, EndTxnResponse
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.protocol.schema import Message, int16, string
from tests.support.kafka.random_messages import ALL, draw

TOPIC_ID = bytes(range(1, 17))

FEATURES_ANSWER = (
    "0000020012000000040000000000030040040e67726f75702e76657273696f6e00000001000e73686172652e76657273696f"
    "6e0000000100147472616e73616374696f6e2e76657273696f6e0000000200010800000000000000010240040e67726f7570"
    "2e76657273696f6e00010001000e73686172652e76657273696f6e0001000100147472616e73616374696f6e2e7665727369"
    "6f6e0002000200"
)

GOLDEN = [
    (ApiVersionsRequest(client_software_name="x", client_software_version="1"), 3, "0278 0231 00"),
    (ApiVersionsResponse(api_keys=[ApiVersion(api_key=18, max_version=4)]), 3, "0000 02 0012 0000 0004 00 00000000 00"),
    (
        ApiVersionsResponse(error_code=35, api_keys=[ApiVersion(api_key=18, max_version=4)]),
        0,
        "0023 00000001 001200000004",
    ),
    (MetadataRequest(topics=[MetadataRequestTopic(name="t")]), 12, f"02 {'00' * 16} 0274 00 01 00 00"),
    (
        ConsumerGroupHeartbeatRequest(
            group_id="g1",
            member_id="m1",
            rebalance_timeout_ms=300000,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        ),
        1,
        "036731036d31000000000000000493e002027400000100",
    ),
    (
        ConsumerGroupHeartbeatRequest(group_id="g1", member_id="m1", member_epoch=1),
        1,
        "036731036d31000000010000ffffffff0000000000",
    ),
    (
        ConsumerGroupHeartbeatResponse(
            member_id="m1",
            member_epoch=1,
            heartbeat_interval_ms=5000,
            assignment=HeartbeatAssignment(topic_partitions=[TopicIdPartitions(topic_id=TOPIC_ID, partitions=[0, 1])]),
        ),
        1,
        f"00000000000000036d3100000001000013880102{TOPIC_ID.hex()}030000000000000001000000",
    ),
    (
        ConsumerGroupHeartbeatResponse(member_id="m1", member_epoch=1, heartbeat_interval_ms=5000),
        1,
        "00000000000000036d310000000100001388ff00",
    ),
    (EndTxnRequest(transactional_id="x1", producer_id=1000, committed=True), 5, "03783100000000000003e800000100"),
    (EndTxnResponse(producer_id=1000, producer_epoch=1), 5, "00000000000000000000000003e8000100"),
    (
        ApiVersionsResponse(
            api_keys=[ApiVersion(api_key=18, max_version=4)],
            supported_features=[
                ApiVersionsSupportedFeatureKey(name="group.version", max_version=1),
                ApiVersionsSupportedFeatureKey(name="share.version", max_version=1),
                ApiVersionsSupportedFeatureKey(name="transaction.version", max_version=2),
            ],
            finalized_features_epoch=1,
            finalized_features=[
                FinalizedFeatureKey(name="group.version", max_version_level=1, min_version_level=1),
                FinalizedFeatureKey(name="share.version", max_version_level=1, min_version_level=1),
                FinalizedFeatureKey(name="transaction.version", max_version_level=2, min_version_level=2),
            ],
        ),
        4,
        FEATURES_ANSWER,
    ),
]


@pytest.mark.parametrize(("message", "version", "expected"), GOLDEN)
def test_bytes_are_those_of_kafkas_classes(message: Message, version: int, expected: str) -> None:
    data = bytes.fromhex(expected)
    assert bytes(message.encode(version)) == data
    assert type(message).decode(data, version) == message
    assert type(message).decode(memoryview(data), version) == message


def test_newer_subscriptions_are_read_by_their_known_part() -> None:
    data = bytes.fromhex("00000001 000174 ffffffff 00000001 000174 00000001 00000001 00000005 000172")
    subscription = ConsumerProtocolSubscription.decode(data, 3)
    assert (subscription.topics, subscription.generation_id, subscription.rack_id) == (["t"], 5, "r")
    assert ConsumerProtocolSubscription.decode(data, 0).topics == ["t"]


@pytest.mark.parametrize("message", ALL, ids=lambda message: message.__name__)
def test_every_version_comes_back_and_garbage_is_refused(message: type[Message]) -> None:
    chance = random.Random(message.__name__)
    for version in message.VERSIONS:
        for _ in range(3):
            value = draw(message, chance, version)
            assert isinstance(value, Message)
            data = value.encode(version)
            assert message.decode(bytes(data), version) == value
            assert message.decode(bytes(data) + b"more", version) == value
            for _ in range(5):
                broken = bytearray(data[: chance.randrange(len(data) + 1)])
                if broken:
                    broken[chance.randrange(len(broken))] = chance.randrange(256)
                with contextlib.suppress(ProtocolError):
                    message.decode(bytes(broken), version)


def test_values_that_a_version_cannot_hold_are_not_lost_silently() -> None:
    assert JoinGroupResponse(protocol_type="consumer", protocol_name="range").encode(5)
    with pytest.raises(ValueError, match="protocol_name must not be null in version 5"):
        JoinGroupResponse(protocol_name=None).encode(5)
    static = JoinGroupRequest(group_instance_id="i")
    with pytest.raises(ValueError, match="group_instance_id does not exist"):
        static.encode(4)
    with pytest.raises(ProtocolError, match="no version 99"):
        JoinGroupResponse().encode(99)


def test_inherited_fields_come_first() -> None:
    class Base(Message, versions="0"):
        name: str = string()

    class Derived(Base, versions="0"):
        number: int = int16()

    assert Base(name="a").encode(0) == b"\0\1a"
    assert Derived(name="a", number=2).encode(0) == b"\0\1a\0\2"
    assert Derived.decode(b"\0\1a\0\2", 0) == Derived(name="a", number=2)
