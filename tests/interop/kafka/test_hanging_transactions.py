"""Hanging transactions with Apache's broker as their coordinator, or as the leader of their partition."""

from __future__ import annotations

import asyncio
import json
import shutil
import signal
import time

from click.testing import CliRunner
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from corral.cli.main import corral
from corral.kafka.records.batch import TRANSACTIONAL, Record, build_batch
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, CORRAL, LIMIT_S, KafkaBroker
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.interop.kafka_load import TRANSACTION_TIMEOUT_MS, everything
from tests.support.kafka.batch_requests import outcomes, request_of
from tests.support.kafka.running_broker import KafkaConnection
from tests.support.waiting import wait_until
from tests.support.zookeeper.expiry import expire_owner


def test_lost_markers_get_the_results_of_the_coordinator(tmp_path):
    single = {"transaction_state_log_min_isr": 1, "min_insync_replicas": 1, "transaction_state_log_num_partitions": 1}
    with (
        Server(in_process=False) as zookeeper,
        KafkaCluster(zookeeper.address, tmp_path, [APACHE, CORRAL], **single) as cluster,
    ):
        for name, broker in (("__transaction_state", 0), ("t", 1)):
            cluster.admin.create_topics([NewTopic(name, 1, replica_assignment=[[broker]])])[name].result(LIMIT_S)
        leader, settings = cluster.brokers[1], {"bootstrap.servers": cluster.addresses, "log_level": 0}
        settings["transaction.timeout.ms"] = TRANSACTION_TIMEOUT_MS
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


def test_the_commands_end_transactions_on_apaches_broker(tmp_path):
    async def write_without_coordinator(port):
        async with await KafkaConnection.connect(port) as client:
            await client.create_topic("t")
            for producer_id in (5, 6):
                records = [Record(0, int(time.time() * 1000), None, b"%d" % producer_id)]
                producer = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0}
                request = request_of(build_batch(records, attributes=TRANSACTIONAL, **producer), transactional_id="x")
                async with asyncio.timeout(LIMIT_S):
                    while outcomes(await client.ask(request, 9))[0][0]:
                        await asyncio.sleep(0.1)

    with (
        Server(in_process=False) as zookeeper,
        KafkaBroker(APACHE, zookeeper.address, tmp_path, transaction_partition_verification_enable="false") as broker,
    ):

        def run(line):
            result = CliRunner().invoke(corral, [*line.split(), "-b", broker.address], catch_exceptions=False)
            assert result.exit_code == 0, result.output
            return result.output

        asyncio.run(write_without_coordinator(broker.port))
        assert [json.loads(row)["hangs"] for row in run("transaction list t --json").splitlines()] == [True, True]
        run("transaction abort t -p 0 --start-offset 0")
        run("transaction commit t -p 0 --start-offset 1")
        assert everything(broker.address, "t") == {0: [(1, 6)]}
        assert "All is well" in run("cluster status")
