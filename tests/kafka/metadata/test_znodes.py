"""Znodes as Kafka 3.9 writes and reads them."""

from __future__ import annotations

import json

import pytest

from corral.kafka.metadata.znodes import (
    Endpoint,
    PartitionAssignment,
    PartitionState,
    ProducerIdBlock,
    Registration,
    TopicAssignment,
    ZnodeDataError,
    decode_config,
    decode_config_change,
    decode_controller,
    desanitize,
    encode_controller,
    sanitize,
)

BROKER = (
    b'{"features":{},"listener_security_protocol_map":{"PLAINTEXT":"PLAINTEXT","OUT":"SSL"},'
    b'"endpoints":["PLAINTEXT://h:9092","OUT://[::1]:9093"],"jmx_port":-1,"port":9092,"host":"h","version":5,'
    b'"timestamp":"7","rack":"r1"}'
)


def test_a_registration() -> None:
    """The bytes are those of a broker of Apache Kafka, except for the order of the keys."""
    endpoints = Endpoint("PLAINTEXT", "PLAINTEXT", "h", 9092), Endpoint("OUT", "SSL", "::1", 9093)
    registration = Registration(3, endpoints, "r1")
    assert json.loads(registration.encode(7)) == json.loads(BROKER)
    assert Registration.decode(3, BROKER) == registration
    oldest = Registration.decode(1, b'{"version":1,"host":"a","port":1,"jmx_port":-1}')
    assert oldest == Registration(1, (Endpoint("PLAINTEXT", "PLAINTEXT", "a", 1),))


def test_a_topic() -> None:
    data = (
        b'{"partitions":{"1":[1,2],"0":[3,1,2]},"topic_id":"AQIDBAUGBwgJCgsMDQ4PEA","adding_replicas":{"0":[3]},'
        b'"removing_replicas":{"0":[2]},"version":3,"a later key":1}'
    )
    topic = TopicAssignment.decode("t", data)
    assert topic == (
        bytes(range(1, 17)),
        {0: PartitionAssignment((3, 1, 2), (3,), (2,)), 1: PartitionAssignment((1, 2))},
    )
    assert topic.partitions[0].target == (3, 1)
    assert topic.partitions[0].origin == (1, 2)
    assert TopicAssignment.decode("t", topic.encode()) == topic
    assert TopicAssignment.decode("t", b'{"version":1,"partitions":{"0":[1]}}').topic_id is None


def test_the_state_of_a_partition() -> None:
    data = b'{"controller_epoch":4,"leader":1,"version":1,"leader_epoch":2,"isr":[1,2]}'
    state = PartitionState(1, 2, (1, 2), 4)
    assert state.encode() == data
    assert PartitionState.decode("p", data) == state
    recovering = state._replace(is_recovering=True)
    assert PartitionState.decode("p", recovering.encode()) == recovering


def test_other_znodes() -> None:
    assert decode_controller(encode_controller(3, 7)) == 3
    block = ProducerIdBlock(1, 1000, 1999)
    assert block.encode() == b'{"version":1,"broker":1,"block_start":"1000","block_end":"1999"}'
    assert ProducerIdBlock.decode(block.encode()) == block
    assert decode_config("topics/t", b"") == {}
    assert decode_config_change(b'{"version":1,"entity_type":"topics","entity_name":"t"}') == "topics/t"
    for name in ("<default>", "a b/c", "a+b*", "\u00e4"):
        assert desanitize(sanitize(name)) == name
    assert sanitize("a b/c*") == "a%20b%2Fc%2A"


@pytest.mark.parametrize("data", [b"", b"[]", b"{", b'{"partitions":[]}', b'{"partitions":{"0":1}}'])
def test_damaged_data_is_reported_with_its_path(data: bytes) -> None:
    with pytest.raises(ZnodeDataError, match="/brokers/topics/t"):
        TopicAssignment.decode("t", data)
