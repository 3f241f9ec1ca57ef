"""Records that a broker has set aside can be printed and produced again."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from corral.cli.main import corral as command
from corral.kafka.log.config import LogConfig
from corral.kafka.log.partition_log import Origin, PartitionLog
from corral.kafka.log.truncation import Truncation
from tests.support.cli.recommendations import follow
from tests.support.kafka.record_batches import batch, from_producer, marker
from tests.support.kafka.running_broker import KafkaConnection, run, running_broker, values_of
from tests.support.kafka.tiered_broker import corral


def test_dump_and_produce(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    log = PartitionLog.open(tmp_path / "t-0", LogConfig(segment_bytes=310), now_ms=0)
    for value in (b"stays", b"damaged", b"\xff\x00"):
        log.append(batch(value), leader_epoch=0, now_ms=0)
    for sequence, value in enumerate((b"committed", b"aborted", b"open")):
        log.append(from_producer(sequence, value, in_transaction=True), leader_epoch=0, now_ms=0)
        if value != b"open":
            log.append(marker(commit=value == b"committed"), leader_epoch=0, now_ms=0, origin=Origin.COORDINATOR)
    Truncation(log, 1, "a test", lambda _: None).start()
    assert "damaged" in follow(caplog.text, "log dump")
    files = sorted(log.directory.glob("*.truncated"))
    dump = ["log", "dump", *map(str, files)]
    result = CliRunner().invoke(command, [*dump, "--open-transactions"])
    assert (result.exit_code, [json.loads(line)["offset"] for line in result.stdout.splitlines()]) == (0, [1, 2, 3, 7])

    files[0].write_bytes(files[0].read_bytes().replace(b"damaged", b"DAMAGED"))
    result = CliRunner().invoke(command, dump)
    assert (result.exit_code, "bytes 0 to 74 are damaged" in result.stderr) == (1, True)
    (tmp_path / "dump").write_text(result.stdout)

    async def test() -> None:
        async with running_broker(tmp_path / "broker") as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t")
            address = f"127.0.0.1:{services.broker.port}"
            await corral("topic", "produce", "-b", address, "--json", "t", str(tmp_path / "dump"))
            assert values_of(await client.fetch("t")) == [(0, b"\xff\x00"), (1, b"committed")]

    run(test())
