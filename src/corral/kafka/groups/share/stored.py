"""What ``__share_group_state`` stores about records that share groups have acquired."""

from __future__ import annotations

from corral.kafka.protocol.messages.share_state import StateBatch
from corral.kafka.protocol.schema import Message, array, int32, int64, string, uuid


class ShareSnapshotKey(Message, key=0, versions="0"):
    """Names a partition of a share group."""

    group_id: str = string()
    topic_id: bytes = uuid()
    partition: int = int32()


class ShareSnapshotValue(Message, key=0, versions="0", flexible="0+"):
    """The whole state of the partition."""

    snapshot_epoch: int = int32()
    state_epoch: int = int32()
    leader_epoch: int = int32()
    start_offset: int = int64()
    delivery_complete_count: int = int32(default=-1, tag=0, tagged="0+")
    create_timestamp: int = int64()
    write_timestamp: int = int64()
    state_batches: list[StateBatch] = array(StateBatch)


class ShareUpdateKey(Message, key=1, versions="0"):
    """Names a partition of a share group."""

    group_id: str = string()
    topic_id: bytes = uuid()
    partition: int = int32()


class ShareUpdateValue(Message, key=1, versions="0", flexible="0+"):
    """What has changed since the snapshot."""

    snapshot_epoch: int = int32()
    leader_epoch: int = int32()
    start_offset: int = int64()
    delivery_complete_count: int = int32(default=-1, tag=0, tagged="0+")
    state_batches: list[StateBatch] = array(StateBatch)
