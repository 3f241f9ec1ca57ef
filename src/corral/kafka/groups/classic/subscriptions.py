"""The metadata and assignments that members of classic consumer groups exchange through the coordinator.

Each begins with a version, and later versions only add fields at the end.
"""

from __future__ import annotations

from typing import Final

from corral.kafka.protocol.limits import ATOMIC_ELEMENTS_MAX
from corral.kafka.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from corral.kafka.protocol.primitives import ProtocolError

CONSUMER_PROTOCOL: Final = "consumer"
"""Protocol type of groups whose members subscribe to topics."""

_NEWEST: Final = 3
_VERSION_BYTES: Final = 2


def read_subscription(metadata: bytes) -> ConsumerProtocolSubscription:
    """The subscription of a member. Raises ProtocolError if it is damaged; no bytes are an empty subscription."""
    if not metadata:
        return ConsumerProtocolSubscription()
    version = _version(metadata)
    try:
        return ConsumerProtocolSubscription.decode(metadata, version, _VERSION_BYTES, ATOMIC_ELEMENTS_MAX)
    except ProtocolError:
        # kafka-go sends version 1 without its last field. Kafka reads only the fields of version 0, too.
        return ConsumerProtocolSubscription.decode(metadata, 0, _VERSION_BYTES, ATOMIC_ELEMENTS_MAX)


def read_assignment(assignment: bytes) -> ConsumerProtocolAssignment:
    """The assignment of a member. Raises ProtocolError if it is damaged; no bytes are an empty assignment."""
    if not assignment:
        return ConsumerProtocolAssignment()
    return ConsumerProtocolAssignment.decode(assignment, _version(assignment), _VERSION_BYTES, ATOMIC_ELEMENTS_MAX)


def write_assignment(assignment: ConsumerProtocolAssignment, version: int) -> bytes:
    """The bytes of an assignment, in at most the version that the member's subscription has."""
    version = min(max(version, 0), _NEWEST)
    return version.to_bytes(_VERSION_BYTES, "big") + assignment.encode(version)


def _version(data: bytes) -> int:
    if len(data) < _VERSION_BYTES:
        raise ProtocolError("metadata of a consumer ends within its version")
    version = int.from_bytes(data[:_VERSION_BYTES], "big", signed=True)
    if version < 0:
        raise ProtocolError(f"metadata of a consumer cannot have version {version}")
    return min(version, _NEWEST)
