"""Asks the controller to take a replica of this broker out of the ISR and the ELR, before its log is set aside.

The controller begins a new leader epoch. So no Fetch request that is still on its way can bring the replica back in.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.brokers import AlterPartitionRequest, AlterPartitionResponse, Withdrawal

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.kafka.client.links import Links
    from corral.kafka.replication.cluster_view import ClusterView
    from corral.kafka.replication.partition import Partition


async def withdraw(
    links: Links, metadata: ClusterView, identity: Callable[[], tuple[int, int]], partition: Partition, leader: int
) -> int:
    """Returns the error code: UNSUPPORTED_VERSION if Apache's broker or an older version is the controller.

    ``leader`` leads afterwards. It has to be in the ISR.
    """
    broker_id, broker_epoch = identity()
    wanted = Withdrawal(
        topic_name=partition.topic, partition_index=partition.index, leader_epoch=partition.leader_epoch, leader=leader
    )
    request = AlterPartitionRequest(broker_id=broker_id, broker_epoch=broker_epoch, withdrawals=[wanted])
    response = await links.ask(metadata.controller_id, request)
    if not isinstance(response, AlterPartitionResponse):
        return ErrorCode.NOT_CONTROLLER
    return response.error_code or next(iter(response.withdrawal_errors), ErrorCode.UNSUPPORTED_VERSION)
