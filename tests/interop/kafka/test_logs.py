"""Log directories go from Apache's broker to Corral and back, after a clean stop and after SIGKILL."""

from __future__ import annotations

import re
import signal
import subprocess
from typing import TYPE_CHECKING, Final

from corral.kafka.log.checkpoints import META_PROPERTIES, MetaProperties
from corral.kafka.log.config import LogConfig
from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.log.partition_log import Origin, PartitionLog
from corral.kafka.records.batch import Record, build_batch
from corral.kafka.records.compression import Codec
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, LIMIT_S, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.kafka.record_batches import everything, from_producer, marker

if TYPE_CHECKING:
    from pathlib import Path

TOPIC: Final = "moved"
TOOLS: Final = java(KAFKA_JARS)
CONFIG: Final = LogConfig(segment_bytes=30_000, index_interval_bytes=500)


def run(tool: str, *arguments: str) -> str:
    done = subprocess.run([*TOOLS, tool, *arguments], check=True, capture_output=True, text=True, timeout=LIMIT_S)
    return done.stdout


def write(log: PartitionLog, text: str, count: int = 50) -> list[bytes]:
    """Batches of every codec, and a transaction that is aborted. Returns the values that consumers get."""
    values = [f"{text} {value}".encode() for value in range(count)]
    for at, value in enumerate(values):
        batch = build_batch([Record(0, 1_700_000_000_000 + at, b"k", value)], codec=Codec(at % 5))
        log.append(batch, leader_epoch=log.leader_epochs.latest or 0, now_ms=0)
    epoch = log.leader_epochs.latest or 0
    producer = 10_000 + log.end_offset
    log.append(from_producer(0, b"aborted", producer=producer, in_transaction=True), leader_epoch=epoch, now_ms=0)
    log.append(marker(commit=False, producer=producer), leader_epoch=epoch, now_ms=0, origin=Origin.COORDINATOR)
    log.advance_high_watermark(log.end_offset)
    return values


def test_kafkas_tools_read_the_files_of_a_log(tmp_path: Path) -> None:
    log = PartitionLog.open(tmp_path / "t-0", CONFIG, now_ms=0)
    for text in ("a" * 400, "b" * 400, "c" * 400, "d" * 400):
        write(log, text)
    log.close()
    files = [path for segment in log.segments for path in segment.paths]
    files += (tmp_path / "t-0").glob("*.snapshot")
    assert len(log.segments) > 1
    printed = run("kafka.tools.DumpLogSegments", "--deep-iteration", "--files", ",".join(map(str, files)))
    assert len(re.findall(r"^\| offset:", printed, re.MULTILINE)) == log.end_offset
    assert printed.count("lastOffset:") > 4
    assert "Mismatch" not in printed
    assert "isvalid: false" not in printed
    indexes = [str(path) for path in files if path.suffix in (".index", ".timeindex")]
    checked = run("kafka.tools.DumpLogSegments", "--index-sanity-check", "--files", ",".join(indexes))
    assert checked.count("passed sanity check") == len(indexes)


def test_brokers_take_over_each_others_logs(tmp_path: Path) -> None:
    """Apache is killed, Corral crashes, Apache stops cleanly, Corral stops cleanly, and nothing is lost or repeated."""
    with Server(in_process=False) as zookeeper, KafkaBroker(APACHE, zookeeper.address, tmp_path) as broker:
        address = broker.address
        segments = ["--config", f"segment.bytes={CONFIG.segment_bytes}", "--config", "index.interval.bytes=500"]
        create = ["--create", "--topic", TOPIC, "--bootstrap-server", address, *segments]
        run("org.apache.kafka.tools.TopicCommand", *create)
        transactions = ["--transactional-id", "t", "--transaction-duration-ms", "50"]
        amount = ["--num-records", "1000", "--record-size", "100", "--throughput", "5000"]
        producer = ["--topic", TOPIC, *amount, *transactions, "--producer-props", f"bootstrap.servers={address}"]
        run("org.apache.kafka.tools.ProducerPerformance", *producer)
        broker.crash()
        expected = corral_writes(broker.logs, [], "after a crash", crash=True)
        assert len(expected) == 1050

        broker.start()
        assert consumed(address, len(expected)) == expected
        broker.end(signal.SIGTERM)
        expected = corral_writes(broker.logs, expected, "after a clean stop", crash=False)
        assert len(expected) == 1100

        broker.start()
        assert consumed(address, len(expected)) == expected
        loading = (tmp_path / "output").read_text().rpartition("Loading logs")[2]
        assert "since clean shutdown file was found" in loading
        assert "rebuilding index" not in loading


def corral_writes(directory: Path, expected: list[bytes], text: str, *, crash: bool) -> list[bytes]:
    """Open Apache's logs, compare the records and add some. Returns all values that consumers get now."""
    identity = MetaProperties.read(directory / META_PROPERTIES)
    assert identity is not None
    assert identity.cluster_id is not None
    manager = LogManager([directory], config_of=lambda _: CONFIG)
    manager.open(0, identity.cluster_id)
    log = manager.find(TOPIC, 0)
    assert log is not None
    aborted = {first for _, first in log.aborted_transactions(0, log.end_offset)}
    markers = {header.base_offset for segment in log.segments for _, header in segment.headers() if header.is_control}
    found = [value or b"" for offset, value in everything(log) if offset not in markers | aborted]
    if expected:
        assert found == expected
    assert len(log.segments) > 1
    found += write(log, text)
    if crash:
        for opened in manager.directories:
            opened.close()
    else:
        manager.close()
    return found


def consumed(address: str, count: int) -> list[bytes]:
    """The first records that a ``read_committed`` consumer gets."""
    place = ["--topic", TOPIC, "--partition", "0", "--offset", "earliest", "--max-messages", str(count)]
    how = ["--isolation-level", "read_committed", "--timeout-ms", "120000"]
    printed = run("org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", address, *place, *how)
    return [line.encode() for line in printed.splitlines()]
