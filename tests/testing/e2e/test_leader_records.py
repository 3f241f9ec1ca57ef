"""A cluster's records come from a broker that still leads."""

from unittest.mock import PropertyMock, patch

from confluent_kafka import Producer

from corral.kafka.replication.partition import Partition
from corral.testing import Cluster


def test_a_broker_that_no_longer_leads_gives_no_empty_list():
    with Cluster(2) as cluster:
        cluster.create_topic("t", replication_factor=1)
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
        producer.produce("t", b"value")
        assert producer.flush(60) == 0
        del producer
        leader = cluster.leader("t")
        with patch.object(cluster, "leader", side_effect=[3 - leader, leader]):
            assert [each.value for each in cluster.records("t")] == [b"value"]


def test_a_new_leader_is_read_when_it_has_caught_up():
    with Cluster(2) as cluster:
        cluster.create_topic("t", replication_factor=2)
        is_behind = PropertyMock(side_effect=[True, True, False])
        with patch.object(Partition, "is_behind_last_leader", is_behind):
            assert cluster.records("t") == []
        assert is_behind.call_count == 3
