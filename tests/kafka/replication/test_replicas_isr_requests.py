"""How a leader asks the controller for other in-sync replicas."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.brokers import (
    AlterPartitionRequest,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)
from corral.kafka.protocol.schema import Message
from corral.kafka.replication.isr_requests import IsrRequests
from corral.kafka.replication.partition import Partition
from tests.support.kafka.replica_cluster import TOPIC_ID, ReplicaCluster

BROKER_EPOCH = 77


class Controller:
    """Keeps the requests; the test answers them."""

    def __init__(self) -> None:
        self.is_reachable = True
        self.latest_version = 3
        self.requests: list[AlterPartitionRequest] = []
        self._done: Callable[[Message | None], None]

    def connect(self, use: Callable[[Any], None]) -> None:
        use(self if self.is_reachable else None)

    def version(self, _: type[Message]) -> int:
        return self.latest_version

    def send(self, request: AlterPartitionRequest, done: Callable[[Message | None], None]) -> None:
        assert bytes(request.encode(self.latest_version))
        self.requests.append(request)
        self._done = done

    def lose(self) -> None:
        self._done(None)

    def answer(self, code: int = 0, *errors: int) -> None:
        """Accept each wish that has no error."""
        topics = []
        for topic in self.requests[-1].topics:
            results = []
            for each in topic.partitions:
                error = errors[each.partition_index] if errors else 0
                isr = [broker.broker_id for broker in each.new_isr_with_epochs] or each.new_isr
                results.append(
                    AlterPartitionResponsePartitionData(
                        partition_index=each.partition_index,
                        error_code=error,
                        leader_epoch=each.leader_epoch,
                        isr=isr,
                        partition_epoch=each.partition_epoch + 1,
                    )
                )
            topics.append(
                AlterPartitionResponseTopicData(
                    topic_name=topic.topic_name, topic_id=topic.topic_id, partitions=results
                )
            )
        self._done(AlterPartitionResponse(error_code=code, topics=topics))


class Leader:
    """Broker 1, which leads some partitions and asks for other replicas."""

    def __init__(self, cluster: ReplicaCluster) -> None:
        self.cluster = cluster
        self.controller = Controller()
        self.requests = IsrRequests(
            self.controller.connect, lambda: (1, BROKER_EPOCH), cluster.loop.call_later, cluster.clock
        )

    def partition(self, index: int = 0) -> Partition:
        self.cluster.brokers[1].lead(1, 5, (1,), partition_epoch=8, replicas=(1, 2), index=index)
        return self.cluster.brokers[1].partition(index=index)

    def fetched(self, partition: Partition) -> None:
        """Broker 2 has everything, and should join."""
        assert partition.follower_fetched(2, 0, self.cluster.clock.monotonic_ms(), broker_epoch=99)
        self.requests.submit(partition)


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Leader]:
    cluster = ReplicaCluster(tmp_path)
    cluster.start(1)
    yield Leader(cluster)
    cluster.close()


def test_the_controller_decides_with_the_epochs_of_the_brokers(leader: Leader) -> None:
    partition = leader.partition()
    leader.fetched(partition)
    (request,) = leader.controller.requests
    assert (request.broker_id, request.broker_epoch, request.topics[0].topic_id) == (1, BROKER_EPOCH, TOPIC_ID)
    (wish,) = request.topics[0].partitions
    # A leader that was elected although it lacked records ends its recovery with the first change.
    assert (wish.leader_epoch, wish.partition_epoch, wish.leader_recovery_state) == (5, 8, 0)
    assert [(each.broker_id, each.broker_epoch) for each in wish.new_isr_with_epochs] == [(1, BROKER_EPOCH), (2, 99)]
    leader.controller.answer()
    assert (partition.isr, partition.partition_epoch, partition.followers.wanted) == ((1, 2), 9, None)


def test_an_older_controller_gets_only_ids(leader: Leader) -> None:
    leader.controller.latest_version = 1
    partition = leader.partition()
    leader.fetched(partition)
    assert leader.controller.requests[0].topics[0].partitions[0].new_isr == [1, 2]
    leader.controller.answer()
    assert partition.isr == (1, 2)


def test_one_request_at_a_time_carries_all_that_waits(leader: Leader) -> None:
    partitions = [leader.partition(index) for index in range(4)]
    for each in partitions:
        leader.fetched(each)
    assert len(leader.controller.requests) == 1
    leader.controller.answer()
    assert [each.partition_index for each in leader.controller.requests[1].topics[0].partitions] == [1, 2, 3]
    leader.controller.answer()
    assert len(leader.controller.requests) == 2
    assert [each.isr for each in partitions] == [(1, 2)] * 4


def test_a_lost_or_refused_request_is_sent_again(leader: Leader) -> None:
    partition = leader.partition()
    leader.controller.is_reachable = False
    leader.fetched(partition)
    leader.cluster.loop.run(200)
    leader.controller.is_reachable = True
    leader.cluster.loop.run(200)
    leader.controller.lose()
    leader.cluster.loop.run(200)
    leader.controller.answer(ErrorCode.NOT_CONTROLLER)
    leader.cluster.loop.run(200)
    assert len(leader.controller.requests) == 3
    leader.controller.answer()
    assert partition.isr == (1, 2)


def test_an_ineligible_replica_stays_out_and_may_ask_again_later(leader: Leader) -> None:
    partition = leader.partition()
    leader.fetched(partition)
    leader.controller.answer(0, ErrorCode.INELIGIBLE_REPLICA)
    assert (partition.isr, partition.followers.wanted) == ((1,), None)
    assert not partition.follower_fetched(2, 0, leader.cluster.clock.monotonic_ms())
    leader.cluster.loop.run(2000)
    leader.fetched(partition)
    assert len(leader.controller.requests) == 2


def test_after_other_errors_the_wish_stays_until_there_is_a_new_state(leader: Leader) -> None:
    partitions = [leader.partition(0), leader.partition(1)]
    leader.fetched(partitions[0])
    leader.fetched(partitions[1])
    leader.controller.answer(0, ErrorCode.INVALID_UPDATE_VERSION)
    leader.controller.answer(0, 0, ErrorCode.UNKNOWN_TOPIC_ID)
    assert [each.followers.wanted for each in partitions] == [(1, 2), (1, 2)]
    leader.cluster.brokers[1].lead(2, 6, (1, 2), partition_epoch=9, replicas=(1, 2))
    leader.cluster.loop.run(2000)
    assert [each.partition_index for each in leader.controller.requests[-1].topics[0].partitions] == [1]
    assert len(leader.controller.requests) == 3
