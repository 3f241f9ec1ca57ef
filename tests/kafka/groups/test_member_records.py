"""The tag in a member record that tells a classic member from one of the consumer protocol."""

from __future__ import annotations

import pytest

from corral.kafka.groups.records import decode_record, encode_record
from corral.kafka.groups.stored import (
    ClassicMemberMetadata,
    ClassicProtocol,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue,
)

KEY = ConsumerGroupMemberMetadataKey(group_id="g", member_id="m")
FIELDS = bytes.fromhex("0000 00 00 0263 0268 020274 00 00000064 00")
CLASSIC = ClassicMemberMetadata(session_timeout_ms=7, supported_protocols=[ClassicProtocol(name="r", metadata=b"x")])
CLASSIC_TAG = "01 00 0c 01 00000007 02 0272 0278 00 00"
KAFKA_NULL_TAG = "01 00 01 00"


def member(classic: ClassicMemberMetadata | None) -> ConsumerGroupMemberMetadataValue:
    return ConsumerGroupMemberMetadataValue(
        **dict.fromkeys(("instance_id", "rack_id", "subscribed_topic_regex", "server_assignor")),
        client_id="c",
        client_host="h",
        subscribed_topic_names=["t"],
        rebalance_timeout_ms=100,
        classic_member_metadata=classic,
    )


@pytest.mark.parametrize(("classic", "tags"), [(None, KAFKA_NULL_TAG), (CLASSIC, CLASSIC_TAG)])
def test_a_member_has_the_bytes_that_kafka_writes(classic: ClassicMemberMetadata | None, tags: str) -> None:
    key, value = encode_record((KEY, member(classic)))
    assert value == FIELDS + bytes.fromhex(tags)
    assert decode_record(key, value) == (KEY, member(classic))


def test_a_record_of_an_earlier_version_without_the_tag_is_not_a_classic_member() -> None:
    key, _ = encode_record((KEY, None))
    assert decode_record(key, FIELDS + b"\0") == (KEY, member(None))
