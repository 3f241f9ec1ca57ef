"""A cluster's records come from a broker that still leads."""

from unittest.mock import patch

from confluent_kafka import Producer

from corral.testing import Cluster


def fill(cluster, replicas):
    """Create a topic with one record, and return its leader."""
    cluster.create_topic("t", replication_factor=replicas, min_insync_replicas=replicas)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("t", b"value")
    assert producer.flush(60) == 0
    return cluster.leader("t")


def test_a_broker_that_no_longer_leads_gives_no_empty_list():
    with Cluster(2) as cluster:
        leader = fill(cluster, 1)
        with patch.object(cluster, "leader", side_effect=[3 - leader, leader]):
            assert [each.value for each in cluster.records("t")] == [b"value"]


def test_a_new_leader_is_read_when_it_has_caught_up():
    with Cluster(2) as cluster:
        leader = fill(cluster, 2)
        cluster.kill(leader)
        cluster.restart(leader)
        assert [each.value for each in cluster.records("t")] == [b"value"]
