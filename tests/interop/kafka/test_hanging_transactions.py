"""Corral's leader ends hanging transactions of librdkafka, with Apache's broker as their coordinator."""

from __future__ import annotations

import shutil
import signal

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, CORRAL, LIMIT_S
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.interop.kafka_load import everything
from tests.support.waiting import wait_until
from tests.support.zookeeper.expiry import expire_owner

pytestmark = pytest.mark.timeout(600)


def test_lost_markers_get_the_results_of_the_coordinator(tmp_path):
    single = {"transaction_state_log_min_isr": 1, "min_insync_replicas": 1, "transaction_state_log_num_partitions": 1}
    with (
        Server(in_process=False) as zookeeper,
        KafkaCluster(zookeeper.address, tmp_path, [APACHE, CORRAL], **single) as cluster,
    ):
        for name, broker in (("__transaction_state", 0), ("t", 1)):
            cluster.admin.create_topics([NewTopic(name, 1, replica_assignment=[[broker]])])[name].result(LIMIT_S)
        leader, settings = cluster.brokers[1], {"bootstrap.servers": cluster.addresses, "log_level": 0}
        committing, aborting = (Producer({**settings, "transactional.id": name}) for name in "ab")

        def begin(producer, value):
            producer.begin_transaction()
            producer.produce("t", b"%d" % value)
            assert producer.flush(LIMIT_S) == 0

        def visible():
            return [value for _, value in everything(cluster.addresses, "t").get(0, ())]

        for producer in (committing, aborting):
            producer.init_transactions(LIMIT_S)
        begin(aborting, 1)
        aborting.commit_transaction(LIMIT_S)
        begin(aborting, 2)
        begin(committing, 3)
        shutil.copytree(leader.logs / "t-0", tmp_path / "written back")
        aborting.abort_transaction(LIMIT_S)
        committing.commit_transaction(LIMIT_S)
        for producer in (committing, aborting):
            # It returns when the coordinator has completed the last transaction.
            begin(producer, 4)
            producer.abort_transaction(LIMIT_S)
        del producer, committing, aborting

        leader.end(signal.SIGKILL)
        expire_owner(zookeeper, "/brokers/ids/1")
        shutil.rmtree(leader.logs / "t-0")
        (tmp_path / "written back").rename(leader.logs / "t-0")
        leader.start()
        wait_until(lambda: len(visible()) > 1, "the transactions have ended", LIMIT_S)
        assert visible() == [1, 3]
