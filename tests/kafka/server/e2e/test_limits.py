"""Requests beyond the limits of docs/kafka/limits.md, to a broker process with little memory and CPU time."""

from __future__ import annotations

import asyncio
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from corral.kafka.protocol import limits
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import brokers, cluster, configs, consumer_groups, groups, streams_groups, topics
from corral.kafka.protocol.messages.transactions import InitProducerIdRequest, ListTransactionsRequest
from corral.kafka.protocol.schema import Message
from tests.support.kafka.broker_output import port_in
from tests.support.kafka.running_broker import (
    PATIENCE_S,
    KafkaConnection,
    produce_request,
    run,
    running_broker,
    values_of,
)

MEMORY_BYTES = 400 << 20
CPU_S = 120


@contextmanager
def capped_broker(directory: Path) -> Iterator[int]:
    caps = f'ulimit -v {MEMORY_BYTES >> 10} && ulimit -t {CPU_S} && exec "$@"'
    command = ["sh", "-c", caps, "sh", sys.executable, "-u", "-m", "corral", "broker", "--port", "0"]
    command += ["--zookeeper-port", "0", "--log-level", "warning"]
    pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=directory, **pipes) as process:
        try:
            yield port_in(process, r"Kafka clients on 127\.0\.0\.1:(\d+)")
            process.terminate()
            errors = process.communicate(timeout=PATIENCE_S)[1]
        finally:
            process.kill()
        assert process.returncode == 0
        assert "Traceback" not in errors, errors[errors.find("Traceback") - 200 :][:5000]


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with capped_broker(tmp_path_factory.mktemp("capped")) as port:
        yield port


def ask(port: int, request: Message, version: int) -> Any:
    """The response; None if the broker closes the connection."""

    async def main() -> Any:
        async with await KafkaConnection.connect(port) as connection:
            try:
                return await connection.ask(request, version)
            except (asyncio.IncompleteReadError, ConnectionError):
                return None

    return asyncio.run(main())


def create(port: int, name: str, partitions: int, **fields: Any) -> Any:
    replicas = -1 if partitions == -1 else 1
    topic = topics.CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas, **fields)
    return ask(port, topics.CreateTopicsRequest(topics=[topic], timeout_ms=60_000), 7).topics[0]


@pytest.mark.parametrize("count", [2_000_000_000, 100_000, 80_000, limits.TOPIC_PARTITIONS_MAX + 1])
def test_a_topic_has_a_limit_on_its_partitions(port: int, count: int) -> None:
    created = create(port, "huge", count)
    assert not create(port, f"small-{count}", 1).error_code
    growth = topics.CreatePartitionsTopic(name=f"small-{count}", count=count, assignments=None)
    grown = ask(port, topics.CreatePartitionsRequest(topics=[growth]), 3).results[0]
    for result in (created, grown):
        assert result.error_code == ErrorCode.INVALID_PARTITIONS
        assert f"{count} partitions, and the limit is 20000" in result.error_message


def test_partitions_must_fit_into_the_memory_of_the_broker(port: int) -> None:
    result = create(port, "large", limits.TOPIC_PARTITIONS_MAX)
    assert result.error_code == ErrorCode.POLICY_VIOLATION
    assert "for a broker with 400 MiB of memory" in result.error_message


def test_a_topic_must_fit_into_its_znodes(port: int) -> None:
    replicas = list(range(10**9, 10**9 + 1000))
    assignments = [topics.CreatableReplicaAssignment(partition_index=at, broker_ids=replicas) for at in range(100)]
    settings = [topics.CreatableTopicConfig(name=str(number), value="x" * 30_000) for number in range(40)]
    for result, code in (
        (create(port, "wide", -1, assignments=assignments), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (create(port, "verbose", 1, configs=settings), ErrorCode.INVALID_CONFIG),
    ):
        assert result.error_code == code
        assert "bytes in ZooKeeper, and the limit is 1000000" in result.error_message


def test_too_many_elements_are_an_error_that_names_the_limit(port: int) -> None:
    request = consumer_groups.ConsumerGroupHeartbeatRequest(group_id="g", subscribed_topic_names=["t"] * 50_001)
    response = ask(port, request, 1)
    assert response.error_code == ErrorCode.INVALID_REQUEST
    assert "more than 50000 array elements" in response.error_message


def test_a_topology_has_limits(port: int) -> None:
    for subtopology, text in (
        (streams_groups.Subtopology(source_topic_regex=["a"] * 101), "101 regular expressions, and the limit is 100"),
        (
            streams_groups.Subtopology(repartition_source_topics=[streams_groups.TopicInfo(partitions=2**31 - 1)]),
            "partitions in a repartition topic, and the limit is 20000",
        ),
    ):
        topology = streams_groups.Topology(subtopologies=[subtopology])
        response = ask(port, streams_groups.StreamsGroupHeartbeatRequest(topology=topology), 0)
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert text in response.error_message


def head(key: int, version: int, client_id: bytes = b"") -> bytes:
    return struct.pack(">hhih", key, version, 1, len(client_id)) + client_id


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(head(15, 0) + (10**7).to_bytes(4) + bytes(2 * 10**7), id="ten million groups"),
        pytest.param(head(15, 5) + b"\x80\x80\x40" + bytes(1 << 21), id="a million tags in the header"),
        pytest.param(head(15, 5) + b"\0\2\x81\x80\2" + b"g" * 32_768 + b"\0\0", id="a long string"),
        pytest.param(head(18, 0, b"c" * 10_001), id="a long client id"),
    ],
)
def test_without_a_field_for_the_error_only_that_connection_is_closed(port: int, body: bytes) -> None:
    async def main() -> None:
        async with await KafkaConnection.connect(port) as connection:
            connection.writer.write(len(body).to_bytes(4) + body)
            assert await connection.is_closed()

    run(main())
    assert ask(port, cluster.MetadataRequest(topics=[]), 9).brokers


def test_duplicates_cannot_multiply_a_response_without_end(port: int) -> None:
    value = ",".join(["0:1"] * 8000)
    setting = topics.CreatableTopicConfig(name="leader.replication.throttled.replicas", value=value)
    assert not create(port, "described", 1, configs=[setting]).error_code
    resource = configs.DescribeConfigsResource(resource_type=2, resource_name="described", configuration_keys=None)
    assert ask(port, configs.DescribeConfigsRequest(resources=[resource] * 100_000, include_synonyms=True), 4) is None


def test_a_pattern_of_transactional_ids_does_not_backtrack(port: int) -> None:
    name = "a" * 100 + "!"
    for _ in range(600):
        ask(port, groups.FindCoordinatorRequest(key=name, key_type=1), 2)
        if not ask(port, InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=1000), 1).error_code:
            break
    for pattern, count in (("(a+)+", 0), ("(a+)+!", 1)):
        assert len(ask(port, ListTransactionsRequest(transactional_id_pattern=pattern), 2).transaction_states) == count


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "../a", "a\0"])
def test_an_invalid_topic_name_reaches_neither_zookeeper_nor_the_disk(port: int, name: str) -> None:
    assert create(port, name, 1).error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
    growth = topics.CreatePartitionsRequest(topics=[topics.CreatePartitionsTopic(name=name, count=2)])
    assert ask(port, growth, 3).results[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    deletion = topics.DeleteTopicsRequest(topic_names=[name])
    assert ask(port, deletion, 5).responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    state = brokers.LeaderAndIsrPartitionState(replicas=[0, 1], is_new=True)
    roles = brokers.LeaderAndIsrRequest(
        topic_states=[brokers.LeaderAndIsrTopicState(topic_name=name, partition_states=[state])]
    )
    assert ask(port, roles, 7).error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("name", [".", "..", "a/b", "\0", "%2E", "\U0001f600"])
def test_any_user_client_id_or_group_can_have_configs(port: int, name: str) -> None:
    kinds = ("client-id", "user")
    entry = configs.AlterClientQuotasRequestEntryData(
        entity=[configs.QuotaEntityData(entity_type=kind, entity_name=name) for kind in kinds],
        ops=[configs.AlterClientQuotasOpData(key="producer_byte_rate", value=1e6)],
    )
    assert not ask(port, configs.AlterClientQuotasRequest(entries=[entry]), 1).entries[0].error_code
    described = ask(port, configs.DescribeClientQuotasRequest(), 1).entries
    assert [name, name] in [[part.entity_name for part in each.entity] for each in described]
    setting = configs.IncrementalAlterConfigsAlterableConfig(name="share.auto.offset.reset", value="earliest")
    group = configs.IncrementalAlterConfigsResource(resource_type=32, resource_name=name, configs=[setting])
    assert not ask(port, configs.IncrementalAlterConfigsRequest(resources=[group]), 1).responses[0].error_code
    listed = ask(port, configs.ListConfigResourcesRequest(resource_types=[32]), 1).config_resources
    assert name in [each.resource_name for each in listed]


def test_the_srvr_probe_of_the_doctor_is_not_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as connection:
            connection.writer.write(b"srvr")
            assert await connection.is_closed()

    run(main())
    assert not [each for each in caplog.records if each.levelname == "WARNING" and "announced" in each.getMessage()]


def test_an_accepted_topic_works_after_a_restart(tmp_path: Path) -> None:
    last = 599
    with capped_broker(tmp_path) as port:
        assert not create(port, "many", last + 1).error_code
        written = ask(port, produce_request("many", b"kept", partition=last), 9)
        assert not written.responses[0].partition_responses[0].error_code

    async def read(port: int) -> None:
        async with await KafkaConnection.connect(port) as connection, asyncio.timeout(PATIENCE_S):
            while (fetched := await connection.fetch("many", partition=last)).error_code:
                await asyncio.sleep(0.05)
            assert values_of(fetched) == [(0, b"kept")]

    with capped_broker(tmp_path) as port:
        run(read(port))
