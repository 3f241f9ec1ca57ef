"""Access rights: Apache's broker and ours refuse the same requests with the same answers, and obey each other's rules.

Clients do not authenticate here. What they may do depends on the address from which they connect.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Iterator
from typing import Any, Final

import pytest
from click.testing import CliRunner

from corral import client
from corral.cli.main import corral
from corral.kafka.protocol.messages import (
    brokers,
    cluster,
    configs,
    data,
    groups,
    offsets,
    security,
    topics,
    transactions,
)
from corral.kafka.protocol.schema import Message
from corral.kafka.security.acl_store import AclStore
from corral.kafka.security.acls import Entry, Operation, Pattern, PatternType, Permission, ResourceType
from corral.kafka.security.authorizer import ACL_AUTHORIZER
from corral.system.clock import Clock
from corral.testing import Server
from tests.support.interop.comparable_responses import comparable
from tests.support.interop.kafka_brokers import APACHE, CORRAL, LIMIT_S, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS, LOOPBACK, java
from tests.support.kafka.running_broker import KafkaConnection, fetch_request, produce_request

ADMIN, GUEST, STRANGER = LOOPBACK, "127.0.0.2", "127.0.0.3"
NOBODY: Final = "User:ANONYMOUS"
TOPIC, GROUP, CLUSTER = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER
TRANSACTIONAL_ID = ResourceType.TRANSACTIONAL_ID


def right(operation: Operation, host: str = GUEST, permission: Permission = Permission.ALLOW) -> Entry:
    return Entry(NOBODY, host, operation, permission)


EVERYTHING: Final = right(Operation.ALL, ADMIN)
RULES: Final = {
    Pattern(CLUSTER, "kafka-cluster"): [EVERYTHING],
    Pattern(TOPIC, "*"): [EVERYTHING],
    Pattern(GROUP, "*"): [EVERYTHING],
    Pattern(TRANSACTIONAL_ID, "*"): [EVERYTHING],
    Pattern(TOPIC, "read"): [right(Operation.READ)],
    Pattern(TOPIC, "write", PatternType.PREFIXED): [right(Operation.WRITE), right(Operation.CREATE)],
    Pattern(TOPIC, "write-not"): [right(Operation.WRITE, permission=Permission.DENY)],
    Pattern(TOPIC, "seen"): [right(Operation.DESCRIBE), right(Operation.DESCRIBE_CONFIGS)],
    Pattern(TOPIC, "mine"): [right(Operation.ALL)],
    Pattern(GROUP, "team"): [right(Operation.READ)],
    Pattern(TRANSACTIONAL_ID, "tx"): [right(Operation.WRITE)],
}
TOPICS: Final = ("read", "write", "write-not", "seen", "mine", "hidden")
NAMES: Final = (*TOPICS, "missing", "write-new")


def requests() -> list[tuple[Message, int]]:
    """Each kind of request, for what a guest may use and for what not."""
    named = [cluster.MetadataRequestTopic(name=name) for name in NAMES]
    own = [(2, name) for name in NAMES] + [(4, "0"), (4, "")]
    found: list[tuple[Message, int]] = [
        (cluster.MetadataRequest(topics=None, include_topic_authorized_operations=True), 8),
        (cluster.MetadataRequest(topics=None, include_cluster_authorized_operations=True), 8),
        (
            cluster.MetadataRequest(
                topics=named, allow_auto_topic_creation=False, include_topic_authorized_operations=True
            ),
            12,
        ),
        (cluster.DescribeClusterRequest(include_cluster_authorized_operations=True), 0),
        (cluster.DescribeLogDirsRequest(topics=None), 4),
        (
            cluster.AlterReplicaLogDirsRequest(
                dirs=[
                    cluster.AlterReplicaLogDir(
                        path="/x", topics=[cluster.AlterReplicaLogDirTopic(name="mine", partitions=[0, 1])]
                    )
                ]
            ),
            2,
        ),
        (
            data.ListOffsetsRequest(
                topics=[
                    data.ListOffsetsTopic(name=name, partitions=[data.ListOffsetsPartition(timestamp=-1)])
                    for name in NAMES
                ]
            ),
            5,
        ),
        (
            data.DeleteRecordsRequest(
                topics=[
                    data.DeleteRecordsTopic(name=name, partitions=[data.DeleteRecordsPartition(offset=0)])
                    for name in NAMES
                ],
                timeout_ms=30_000,
            ),
            2,
        ),
        (
            data.OffsetForLeaderEpochRequest(
                topics=[
                    data.OffsetForLeaderTopic(topic=name, partitions=[data.OffsetForLeaderPartition(leader_epoch=0)])
                    for name in NAMES
                ]
            ),
            4,
        ),
        (groups.ListGroupsRequest(), 4),
        (groups.DescribeGroupsRequest(groups=["team", "rivals"], include_authorized_operations=True), 5),
        (groups.DeleteGroupsRequest(groups_names=["team", "rivals"]), 2),
        (groups.JoinGroupRequest(group_id="rivals", session_timeout_ms=10_000, protocol_type="consumer"), 5),
        (groups.HeartbeatRequest(group_id="rivals"), 4),
        (groups.LeaveGroupRequest(group_id="rivals"), 4),
        (groups.SyncGroupRequest(group_id="rivals"), 3),
        (offsets.OffsetDeleteRequest(group_id="team"), 0),
        (transactions.InitProducerIdRequest(transactional_id="other", transaction_timeout_ms=60_000), 4),
        (transactions.EndTxnRequest(transactional_id="other"), 3),
        (transactions.AddOffsetsToTxnRequest(transactional_id="other", group_id="team"), 3),
        (transactions.AddOffsetsToTxnRequest(transactional_id="tx", group_id="rivals"), 3),
        (transactions.DescribeTransactionsRequest(transactional_ids=["other"]), 0),
        (transactions.ListTransactionsRequest(), 0),
        (
            transactions.DescribeProducersRequest(
                topics=[transactions.DescribeProducersTopicRequest(name=name, partition_indexes=[0]) for name in NAMES]
            ),
            0,
        ),
        (
            transactions.WriteTxnMarkersRequest(
                markers=[
                    transactions.WritableTxnMarker(
                        producer_id=7,
                        topics=[transactions.WritableTxnMarkerTopic(name="mine", partition_indexes=[0])],
                    )
                ]
            ),
            1,
        ),
        (
            topics.CreateTopicsRequest(
                topics=[
                    topics.CreatableTopic(name=name, num_partitions=1, replication_factor=1)
                    for name in ("write-new", "other-new")
                ],
                timeout_ms=30_000,
                validate_only=True,
            ),
            5,
        ),
        (
            topics.CreatePartitionsRequest(
                topics=[topics.CreatePartitionsTopic(name=name, count=2, assignments=None) for name in NAMES],
                timeout_ms=30_000,
                validate_only=True,
            ),
            3,
        ),
        (topics.DeleteTopicsRequest(topic_names=["read", "hidden", "missing"], timeout_ms=30_000), 5),
        (topics.ElectLeadersRequest(topic_partitions=None, timeout_ms=30_000), 2),
        (topics.ListPartitionReassignmentsRequest(topics=None), 0),
        (topics.AlterPartitionReassignmentsRequest(), 0),
        (
            configs.DescribeConfigsRequest(
                resources=[
                    configs.DescribeConfigsResource(
                        resource_type=kind, resource_name=name, configuration_keys=["retention.ms"]
                    )
                    for kind, name in own
                ]
            ),
            4,
        ),
        (
            configs.AlterConfigsRequest(
                resources=[configs.AlterConfigsResource(resource_type=kind, resource_name=name) for kind, name in own],
                validate_only=True,
            ),
            2,
        ),
        (configs.DescribeClientQuotasRequest(), 1),
        (security.DescribeAclsRequest(resource_type_filter=1, operation=1, permission_type=1), 3),
        (
            security.DescribeUserScramCredentialsRequest(users=[]),
            0,
        ),
        (brokers.ControlledShutdownRequest(broker_id=0), 3),
        (brokers.AlterPartitionRequest(broker_id=0), 2),
    ]
    found += [(produce_request(name, b"v"), 9) for name in NAMES]
    found += [(fetch_request(name), 11) for name in NAMES]
    found += [(groups.FindCoordinatorRequest(key=key, key_type=kind), 3) for key, kind in (("rivals", 0), ("other", 1))]
    for group in ("team", "rivals"):
        partition = offsets.OffsetCommitRequestPartition(committed_offset=1)
        commits = [offsets.OffsetCommitRequestTopic(name=name, partitions=[partition]) for name in TOPICS]
        wanted = [offsets.OffsetFetchRequestTopic(name=name, partition_indexes=[0]) for name in TOPICS]
        found += [
            (offsets.OffsetCommitRequest(group_id=group, topics=commits), 7),
            (offsets.OffsetFetchRequest(group_id=group, topics=wanted), 5),
            (offsets.OffsetFetchRequest(group_id=group, topics=None), 5),
        ]
    for name, topic in (("tx", "hidden"), ("other", "mine")):
        added = transactions.AddPartitionsToTxnTopic(name=topic, partitions=[0])
        also = transactions.AddPartitionsToTxnTopic(name="mine", partitions=[0])
        request = transactions.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=name, v3_and_below_topics=[added, also] if topic != "mine" else [added]
        )
        found.append((request, 3))
    return found


class Peer:
    """A broker, and its coordination service."""

    def __init__(self, broker: KafkaBroker, zookeeper: str) -> None:
        self.broker = broker
        self.zookeeper = zookeeper

    async def answer(self, request: Message, version: int) -> Any:
        """What a guest gets, without texts and ids; None if the broker closes the connection."""
        async with await self.connect(GUEST) as guest:
            try:
                return plain(comparable(await guest.ask(request, version)))
            except asyncio.IncompleteReadError:
                return None

    async def connect(self, host: str) -> KafkaConnection:
        """A client with an address of its own."""
        return KafkaConnection(*await asyncio.open_connection(LOOPBACK, self.broker.port, local_addr=(host, 0)))


async def store_rules(zookeeper: str) -> None:
    """Write the rules as a broker of ours does, before Apache's broker starts."""
    async with client.connect(zookeeper) as session:
        store = AclStore(session, Clock())
        await store.start()
        for pattern, entries in RULES.items():
            await store.add(pattern, entries)
        await store.stop()


@pytest.fixture(scope="module")
def peers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Peer]]:
    """Apache's and ours, each with a coordination service of its own."""
    settings = {"authorizer_class_name": ACL_AUTHORIZER, "auto_create_topics_enable": "false"}
    with Server() as one, Server() as two:
        for server in (one, two):
            asyncio.run(store_rules(server.address))
        apache = KafkaBroker(APACHE, one.address, tmp_path_factory.mktemp("apache"), **settings)
        ours = KafkaBroker(CORRAL, two.address, tmp_path_factory.mktemp("corral"), **settings)
        with apache, ours:
            yield [Peer(apache, one.address), Peer(ours, two.address)]


def plain(answer: Any) -> Any:
    """An answer without texts and without the order of its parts, which differ."""
    if isinstance(answer, dict):
        return {key: plain(value) for key, value in answer.items() if key != "error_message"}
    if isinstance(answer, list):
        return sorted((plain(each) for each in answer), key=repr)
    return answer


def test_refusals_agree(peers: list[Peer]) -> None:
    async def test() -> None:
        for peer in peers:
            async with await peer.connect(ADMIN) as admin:
                for name in TOPICS:
                    await admin.create_topic(name)
                for kind in (0, 1):
                    while (await admin.ask(groups.FindCoordinatorRequest(key="k", key_type=kind), 3)).error_code:
                        await asyncio.sleep(0.05)
                # These fail while a coordinator still loads any of its partitions.
                for listing in (groups.ListGroupsRequest(), transactions.ListTransactionsRequest()):
                    while (await admin.ask(listing, 0)).error_code:
                        await asyncio.sleep(0.05)
        differences = []
        for request, version in requests():
            apache, ours = [await peer.answer(request, version) for peer in peers]
            if apache != ours:
                differences.append(f"version {version}, {request}\n   Apache {apache}\n   Corral {ours}")
        assert not differences, "\n".join(differences)

    asyncio.run(test())


def test_each_obeys_the_rules_of_the_other(peers: list[Peer]) -> None:
    """Rules that kafka-acls.sh gives to either broker are stored alike; rules that ours stores reach Apache's."""
    tool = [*java(KAFKA_JARS), "kafka.admin.AclCommand", "--bootstrap-server"]
    wanted = ["--allow-principal", NOBODY, "--allow-host", STRANGER, "--operation", "Read", "--topic", "by-tool"]
    pattern = Pattern(TOPIC, "by-tool", PatternType.PREFIXED)

    async def follow(zookeeper: str) -> tuple[Entry, ...]:
        async with client.connect(zookeeper) as session:
            store = AclStore(session, Clock())
            await store.start()
            found = store.table[pattern]
            await store.add(Pattern(TOPIC, "read"), [right(Operation.READ, STRANGER)])
            await store.stop()
            return found

    async def wait_for_right(peer: Peer) -> None:
        async with await peer.connect(STRANGER) as stranger, asyncio.timeout(LIMIT_S):
            while (await stranger.fetch("read")).error_code:
                await asyncio.sleep(0.05)
            assert (await stranger.fetch("hidden")).error_code == 29

    for peer in peers:
        command = [*tool, peer.broker.address, "--add", "--resource-pattern-type", "prefixed", *wanted]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "by-tool" in done.stdout
        assert asyncio.run(follow(peer.zookeeper)) == (right(Operation.READ, STRANGER),)
        asyncio.run(wait_for_right(peer))


def test_corral_acl_and_corral_user_work_with_both(peers: list[Peer]) -> None:
    def run(peer: Peer, command: str, *, until: str) -> None:
        """Apache's broker learns of its own changes through ZooKeeper, a moment later."""
        deadline = time.monotonic() + LIMIT_S
        arguments = [*command.split(), "-b", peer.broker.address]
        while until not in (said := CliRunner().invoke(corral, arguments, env={"CORRAL_PASSWORD": "secret"}).output):
            assert time.monotonic() < deadline, said
            time.sleep(0.1)

    producer = "--allow-principal User:shop --producer --topic by-corral --transactional-id shop"
    for peer in peers:
        run(peer, f"acl add {producer}", until="TransactionalId  shop")
        run(peer, "acl list --topic by-corral", until="User:shop")
        run(peer, f"acl remove {producer}", until="User:shop")
        run(peer, f"acl remove {producer} --dry-run", until="no ACL matches")
        run(peer, "user create shop", until="shop: can log in")
        run(peer, "user list", until="shop  SCRAM-SHA-512")
        run(peer, "user delete shop", until="shop: deleted")
