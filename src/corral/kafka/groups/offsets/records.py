"""The records of committed offsets, packed and unpacked by hand.

A client can commit thousands of offsets at once, and a coordinator that takes over reads all of them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final

from corral.kafka.groups.offsets.committed import CommittedOffset
from corral.kafka.groups.stored import OffsetCommitKey, OffsetCommitValue
from corral.kafka.protocol.primitives import ProtocolError

OFFSET_TYPES: Final = (b"\0\0", b"\0\1")
"""What the keys of committed offsets begin with."""

_OFFSET_TYPE: Final = struct.Struct(">h").pack(OffsetCommitKey.API_KEY)
_LENGTH: Final = struct.Struct(">h")
_PARTITION: Final = struct.Struct(">i")
_VALUE: Final = struct.Struct(">hqih")
"""Version, offset, leader epoch, and the length of the metadata, which follow."""
_TIMESTAMP: Final = struct.Struct(">q")
_VALUE_WITHOUT_METADATA: Final = struct.Struct(">hqihq")
_VALUE_VERSION: Final = 3


def encode_offsets(
    group_id: str, offsets: Iterable[tuple[str, int, CommittedOffset | None]]
) -> list[tuple[bytes, bytes | None]]:
    """The records of committed offsets, or those that delete them."""
    group = _OFFSET_TYPE + _encode_text(group_id)
    topic = ""
    prefix = b""
    records: list[tuple[bytes, bytes | None]] = []
    for name, partition, committed in offsets:
        if name != topic:
            topic, prefix = name, group + _encode_text(name)
        records.append((prefix + _PARTITION.pack(partition), committed and _encode_value(committed)))
    return records


def _encode_text(text: str) -> bytes:
    data = text.encode()
    return _LENGTH.pack(len(data)) + data


def _encode_value(committed: CommittedOffset) -> bytes:
    offset, leader_epoch, text, commit_timestamp, expire_timestamp, _ = committed
    if expire_timestamp >= 0:
        # Only this old format has a time of expiry.
        value = OffsetCommitValue(
            offset=offset, metadata=text, commit_timestamp=commit_timestamp, expire_timestamp=expire_timestamp
        )
        return _LENGTH.pack(1) + value.encode(1)
    if not text:
        return _VALUE_WITHOUT_METADATA.pack(_VALUE_VERSION, offset, leader_epoch, 0, commit_timestamp)
    metadata = text.encode()
    head = _VALUE.pack(_VALUE_VERSION, offset, leader_epoch, len(metadata))
    return head + metadata + _TIMESTAMP.pack(commit_timestamp)


class OffsetReader:
    """Reads these records. Neighbours mostly belong to the same group and topic, whose names are read once."""

    def __init__(self) -> None:
        self._prefix = b""
        self._group = ""
        self._topic = ""

    def read(self, key: bytes, value: bytes | None, order: int) -> tuple[str, str, int, CommittedOffset | None]:
        """Group, topic, partition, and the offset, or None if it is deleted. Raises ProtocolError."""
        prefix = key[: -_PARTITION.size]
        if prefix != self._prefix:
            decoded = OffsetCommitKey.decode(key, 0, _LENGTH.size)
            self._prefix, self._group, self._topic = prefix, decoded.group, decoded.topic
        (partition,) = _PARTITION.unpack_from(key, len(prefix))
        return self._group, self._topic, partition, None if value is None else _decode_value(value, order)


def _decode_value(value: bytes, order: int) -> CommittedOffset:
    if len(value) < _LENGTH.size:
        raise ProtocolError("a committed offset has no version")
    (version,) = _LENGTH.unpack_from(value)
    if version == _VALUE_VERSION and len(value) >= _VALUE.size + _TIMESTAMP.size:
        _, offset, leader_epoch, length = _VALUE.unpack_from(value)
        end = _VALUE.size + length
        if length >= 0 and end + _TIMESTAMP.size <= len(value):
            metadata = value[_VALUE.size : end].decode(errors="replace") if length else ""
            return CommittedOffset(offset, leader_epoch, metadata, _TIMESTAMP.unpack_from(value, end)[0], -1, order)
    read = OffsetCommitValue.decode(value, version, _LENGTH.size)
    return CommittedOffset(
        read.offset, read.leader_epoch, read.metadata, read.commit_timestamp, read.expire_timestamp, order
    )
