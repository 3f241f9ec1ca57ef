"""Lets the Corral that Python imports write a small data directory, kills it, and packs the directory.

To record a release, run this file with that release first on the path::

    PYTHONPATH=CHECKOUT/src python tests/released/write_data.py tests/released/COMMIT/data.tar.xz

test_data.py says what the directories must contain.
"""

from __future__ import annotations

import importlib.util
import json
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

CORRAL = (sys.executable, "-m", "corral")
FIRST_TIME_MS = 1_700_000_000_000
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def write_znodes(port: int) -> None:
    zk = KazooClient(f"127.0.0.1:{port}", auth_data=[("digest", "ada:secret")])
    zk.start(60)
    zk.create("/app", "grün".encode())
    zk.create("/app/private", b"for ada", acl=[make_digest_acl("ada", "secret", all=True)])
    for number in range(300):
        zk.create("/app/job-", b"%d" % number, sequence=True)
    transaction = zk.transaction()
    transaction.delete("/app/job-0000000001")
    transaction.set_data("/app", b"second")
    transaction.commit()
    zk.stop()


def write_records(servers: str) -> None:
    connection = {"bootstrap.servers": servers}
    admin = AdminClient(connection)
    topics = [
        NewTopic("orders", 2, config={"retention.ms": "-1", "segment.bytes": "2048"}),
        NewTopic("state", 1, config={"cleanup.policy": "compact"}),
        NewTopic("payments", 1, config={"retention.ms": "-1"}),
    ]
    for created in admin.create_topics(topics).values():
        created.result()
    for number in range(100):
        if number % 20 == 0:
            producer = Producer({**connection, "compression.type": CODECS[number // 20], "enable.idempotence": True})
        value = json.dumps({"region": f"r{number % 3}", "size": number, "padding": "x" * 100})
        when = FIRST_TIME_MS + number * 1000
        producer.produce("orders", value, f"k{number}", number % 2, timestamp=when, headers={"n": str(number)})
        if number % 4 == 3:
            producer.flush()
    for key, value in (("a", "1"), ("b", "2"), ("a", None)):
        producer.produce("state", value, key)
    producer.flush()
    payer = Producer({**connection, "transactional.id": "payer"})
    payer.init_transactions()
    for value, end in (("kept", payer.commit_transaction), ("aborted", payer.abort_transaction)):
        payer.begin_transaction()
        payer.produce("payments", value)
        payer.flush()
        end()
    billing = Consumer({**connection, "group.id": "billing"})
    billing.commit(offsets=[TopicPartition("orders", 0, 7), TopicPartition("orders", 1, 50)], asynchronous=False)
    billing.close()
    time.sleep(1)  # for the marker of the aborted transaction


def write_timeline(root: Path, servers: str) -> None:
    task = root / "orders.toml"
    measures = 'orders = "count"\nsize = "sum(size) as long"\nsizes = "distinct(size)"'
    task.write_text(f'topic = "orders"\nservers = "{servers}"\ndimensions = ["region"]\n[measures]\n{measures}\n')
    subprocess.run([*CORRAL, "timeline", "run", task.name, "--once", "--data-dir", "timeline"], cwd=root, check=True)
    task.unlink()


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def main(archive: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        port, broker_port = free_port(), free_port()
        configuration = root / "zoo.cfg"
        configuration.write_text(
            f"dataDir=zookeeper\nclientPort={port}\nclientPortAddress=127.0.0.1\nsnapCount=200\npreAllocSize=16\n"
            "admin.enableServer=false\n"
        )
        processes = [subprocess.Popen([*CORRAL, "server", configuration.name], cwd=root)]
        try:
            write_znodes(port)
            if importlib.util.find_spec("corral.kafka") is not None:
                options = ["--port", str(broker_port), "--zookeeper-port", str(free_port()), "--data-dir", "broker"]
                processes.append(subprocess.Popen([*CORRAL, "broker", *options], cwd=root))
                write_records(f"127.0.0.1:{broker_port}")
                write_timeline(root, f"127.0.0.1:{broker_port}")
        finally:
            for process in processes:
                process.kill()
                process.wait()
        configuration.unlink()
        with tarfile.open(archive, "w:xz") as packed:
            for path in sorted(root.iterdir()):
                packed.add(path, path.name, filter=without_owner)


if __name__ == "__main__":
    main(sys.argv[1])
