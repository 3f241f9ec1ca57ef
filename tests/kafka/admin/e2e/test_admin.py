"""Admin operations on a cluster, with the newest versions of requests and with old ones, and with failing brokers."""

from __future__ import annotations

import asyncio

import pytest

from corral.kafka.admin import cluster as state
from corral.kafka.admin import configs, group_offsets, groups, offsets, quotas, replicas, topics, users
from corral.kafka.admin.configs import ConfigResource, ConfigType
from corral.kafka.admin.group_offsets import GroupOffset
from corral.kafka.admin.groups import Group, GroupType
from corral.kafka.admin.results import Results
from corral.kafka.admin.topics import NewTopic
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.connection import BrokerConnection
from corral.kafka.client.errors import BrokerError, DisconnectedError, UnavailableError
from corral.kafka.client.properties import ClientProperties
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.configs import AlterClientQuotasRequest
from corral.kafka.protocol.messages.offsets import OffsetCommitRequest
from corral.kafka.protocol.messages.topics import CreateTopicsRequest
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.testing import Cluster
from tests.support.waiting import PATIENT_BROKERS

KAFKA_0_11 = {2: 2, 3: 4, 8: 3, 9: 3, 10: 1, 15: 1, 16: 1, 19: 2, 20: 1, 21: 0, 32: 0, 69: -1, 77: -1, 89: -1}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, offsets_topic_replication_factor=1, properties=PATIENT_BROKERS) as running:
        yield running


def run(cluster, test, max_versions=None):
    async def main():
        async with KafkaClient(ClientProperties(bootstrap_servers=cluster.address), retry_s=60) as client:
            client.max_versions = {**client.max_versions, **(max_versions or {})}
            await test(client)

    asyncio.run(main())


async def until(client, condition):
    """Brokers learn of a change a moment after the controller."""

    async def attempt():
        if not await condition():
            raise UnavailableError("not yet")

    await client.retry(attempt)


@pytest.mark.parametrize(("name", "versions"), [("new", {}), ("old", KAFKA_0_11)])
def test_topics_offsets_and_groups(cluster, name, versions):
    async def test(client):
        wanted = {name: NewTopic(2, 2, {"retention.ms": "5000000"}), "too-many": NewTopic(1, 9)}
        created, errors = (await topics.create_topics(client, wanted)).split()
        assert list(created) == [name]
        assert errors["too-many"].code == ErrorCode.INVALID_REPLICATION_FACTOR
        await topics.wait_for_leaders(client, {name: 2})
        partitions = (await state.describe_topics(client, [name])).complete()[name].topic_partitions
        entries = (await configs.describe_topic_configs(client, [name])).complete()[name]
        assert (entries["retention.ms"].value, entries["retention.ms"].is_own) == ("5000000", True)
        assert not entries["segment.ms"].is_own
        missing = TopicPartition(name, 2)
        ranges, errors = (await offsets.offset_ranges(client, [*partitions, missing])).split()
        assert ranges == dict.fromkeys(partitions, (0, 0))
        assert errors[missing].code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert (await offsets.delete_records(client, {partitions[0]: 0})).complete() == {partitions[0]: 0}

        assert await groups.describe_group(client, name) is None
        stored = {partitions[1]: GroupOffset(7, "mark")}
        (await group_offsets.alter_group_offsets(client, Group(name), stored)).complete()
        listed = [group for some in (await groups.list_groups(client)).complete().values() for group in some]
        assert [(group.name, group.type, group.has_members) for group in listed] == [(name, "classic", False)]
        assert (await group_offsets.fetch_group_offsets(client, listed)).complete() == {name: stored}
        assert (await groups.describe_group(client, name)).group == listed[0]
        deleted, errors = (await groups.delete_groups(client, [name, "none"])).split()
        assert (list(deleted), errors["none"].code) == ([name], ErrorCode.GROUP_ID_NOT_FOUND)
        (await topics.delete_topics(client, [name])).complete()

    run(cluster, test, versions)


def test_share_groups_have_start_offsets(cluster):
    cluster.create_topic("queue")

    async def test(client):
        group, partition = Group("workers", GroupType.SHARE), TopicPartition("queue", 0)
        (await group_offsets.alter_group_offsets(client, group, {partition: GroupOffset(0)})).complete()
        assert (await groups.describe_group(client, "workers")).group.type == "share"
        assert (await group_offsets.fetch_group_offsets(client, [group])).complete()["workers"][partition].offset == 0
        (await groups.delete_groups(client, ["workers"])).complete()

    run(cluster, test)


def test_configs_quotas_users_and_elections(cluster):
    cluster.create_topic("settled")

    async def test(client):
        key, entity = "leader.replication.throttled.rate", (("client-id", None), ("user", "ann"))
        brokers = [ConfigResource(ConfigType.BROKER, str(number)) for number in cluster.brokers]
        (await configs.alter_configs(client, {broker: {key: f"10{broker.name}"} for broker in brokers})).complete()
        (await quotas.alter_quotas(client, {entity: {"producer_byte_rate": 5.0}})).complete()
        await users.set_password(client, "ann", "SCRAM-SHA-256", "secret", 4096)

        async def is_known():
            described = (await configs.describe_configs(client, brokers, [key])).complete()
            return (
                all(
                    key in entries and entries[key].value == f"10{broker.name}" for broker, entries in described.items()
                )
                and await quotas.describe_quotas(client) == {entity: {"producer_byte_rate": 5.0}}
                and (await users.describe_users(client)).complete() == {"ann": {"SCRAM-SHA-256": 4096}}
            )

        await until(client, is_known)
        partition = TopicPartition("settled", 0)
        assert (await replicas.elect_leaders(client, [partition])).complete() == {partition: False}
        assert await replicas.list_reassignments(client) == {}
        with pytest.raises(BrokerError, match=r"settled-0: .*NO_REASSIGNMENT_IN_PROGRESS"):
            (await replicas.alter_reassignments(client, {partition: None})).complete()

    run(cluster, test)


def test_a_broker_that_fails_is_part_of_the_result():
    with Cluster(
        2, offsets_topic_replication_factor=1, offsets_topic_num_partitions=2, properties=PATIENT_BROKERS
    ) as cluster:
        cluster.create_topic("t", 2, replication_factor=1)
        partitions = [TopicPartition("t", 0), TopicPartition("t", 1)]
        victim = cluster.leader("t", 1)

        async def test(client):
            await client.retry(lambda: client.coordinator_id("any"))
            (await groups.list_groups(client)).complete()
            await asyncio.to_thread(cluster.drop_connections, victim)
            assert (await offsets.list_offsets(client, partitions, LATEST)).complete() == dict.fromkeys(partitions, 0)
            await asyncio.to_thread(cluster.stop, victim)
            ends, errors = (await offsets.list_offsets(client, partitions, LATEST, retry_s=0)).split()
            assert (list(ends), list(errors)) == ([partitions[0]], [partitions[1]])
            # Whether or not the metadata still has the broker, its groups are reported as missing.
            assert list((await groups.list_groups(client, retry_s=0)).split()[1]) == [victim]

        run(cluster, test)


def test_a_conflict_after_a_lost_response_names_its_possible_cause(cluster, monkeypatch):
    request, lost = BrokerConnection.request, []

    async def lose_first_response(connection, message, *arguments):
        response = await request(connection, message, *arguments)
        if isinstance(message, CreateTopicsRequest) and not lost:
            lost.append(response)
            raise DisconnectedError("the connection is lost")
        return response

    async def test(client):
        for is_explained in (True, False):
            error = (await topics.create_topics(client, {"twice": NewTopic()})).split()[1]["twice"]
            assert error.code == ErrorCode.TOPIC_ALREADY_EXISTS
            assert ("an earlier attempt" in str(error)) == is_explained

    monkeypatch.setattr(BrokerConnection, "request", lose_first_response)
    run(cluster, test)


def test_errors_that_nobody_reads_give_a_warning():
    with pytest.warns(RuntimeWarning, match="never read"):
        Results({"t": BrokerError(ErrorCode.INVALID_CONFIG)})


def test_large_changes_take_several_requests(cluster, monkeypatch):
    """A KRaft controller refuses a request that needs too many metadata records."""
    request, sizes = BrokerConnection.request, []

    def count(self, message, *arguments, **options):
        if isinstance(message, CreateTopicsRequest):
            sizes.append(sum(1 + topic.num_partitions + len(topic.configs) for topic in message.topics))
        return request(self, message, *arguments, **options)

    async def test(client):
        wanted = {f"large-{number}": NewTopic(98, 1, {"retention.ms": "-1"}) for number in range(101)}
        assert (await topics.create_topics(client, wanted, validate_only=True)).complete().keys() == wanted.keys()

    monkeypatch.setattr(BrokerConnection, "request", count)
    run(cluster, test)
    assert 0 < max(sizes) <= 10_000


def test_many_quotas_and_offsets_take_several_requests(cluster, monkeypatch):
    """Kafka takes 10,000 quotas in a request, and offsets that fit into one batch."""
    request, limits, sizes = BrokerConnection.request, [], []

    def count(self, message, *arguments, **options):
        if isinstance(message, AlterClientQuotasRequest):
            limits.append(sum(len(entry.ops) for entry in message.entries))
            message.entries = []
        if isinstance(message, OffsetCommitRequest):
            sizes.append(sum(len(row.committed_metadata) for topic in message.topics for row in topic.partitions))
            message.topics = []
        return request(self, message, *arguments, **options)

    async def test(client):
        rates = {"producer_byte_rate": 1e6, "consumer_byte_rate": 1e6}
        (await quotas.alter_quotas(client, {(("user", str(number)),): rates for number in range(5001)})).split()
        stored = {TopicPartition("wide", number): GroupOffset(0, "m" * 4000) for number in range(300)}
        (await group_offsets.alter_group_offsets(client, Group("wide"), stored)).split()

    monkeypatch.setattr(BrokerConnection, "request", count)
    run(cluster, test)
    assert max(limits) <= 10_000 < sum(limits)
    assert max(sizes) < 1 << 20 < sum(sizes)
