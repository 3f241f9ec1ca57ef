"""Deleted logs and closed connections are freed without the garbage collector, which rarely looks at old objects."""

import gc
import time

from confluent_kafka.admin import AdminClient, NewTopic

from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.server.network.connection import Connection
from corral.testing import Broker


def leftovers():
    return sum(
        (type(kept) is PartitionLog and kept.is_released) or (type(kept) is Connection and kept.is_closed)
        for kept in gc.get_objects()
    )


def test_a_deleted_topic_and_its_client_leave_no_cycles():
    with Broker() as broker:
        gc.collect()
        gc.disable()
        try:
            before = leftovers()
            admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{broker.port}"})
            admin.create_topics([NewTopic("short-lived", 3, 1)])["short-lived"].result(60)
            admin.delete_topics(["short-lived"])["short-lived"].result(60)
            del admin
            deadline = time.monotonic() + 60
            while any(broker.data_dir.rglob("short-lived-?")) or leftovers() > before:
                assert time.monotonic() < deadline
                time.sleep(0.1)
        finally:
            gc.enable()
