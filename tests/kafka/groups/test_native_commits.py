"""OffsetCommit gives the same responses, records and offsets in the C extension and in Python."""

import random
from collections import Counter
from types import SimpleNamespace

import pytest

from corral.kafka.log import partition_log
from corral.kafka.metadata.cache import MetadataCache
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from corral.kafka.replication import journal
from corral.kafka.security.acls import AclTable, Entry, Operation, Pattern, Permission, ResourceType
from corral.kafka.security.authorizer import Authorizer, AuthorizerSettings
from corral.kafka.server.coordinators.offset_commits import CommitContext
from corral.kafka.server.handlers.groups.offsets import OffsetHandlers
from corral.kafka.server.network.connection import never_fetch, never_produce
from corral.kafka.server.network.receive_buffers import ReceiveBuffers
from corral.kafka.server.requests.dispatch import Dispatcher
from corral.system.native import NATIVE
from tests.support.kafka.data_path import Client, frame_of
from tests.support.kafka.groups import OFFSETS, Groups, Topics
from tests.support.kafka.native_appends import state_of
from tests.support.kafka.replica_cluster import ReplicaCluster

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")

COMMIT = OffsetCommitRequest.API_KEY
SHARDS = 3
"""The first partition of ``__consumer_offsets`` has one replica, the others have two."""


class Server(Groups):
    """A broker with a classic group, a static member, a consumer group, and groups that only store offsets."""

    request_bytes_max = 100_000
    produce_run = staticmethod(never_produce)

    def __init__(self, cluster, *, is_native):
        self.broker = broker = cluster.brokers[1]
        self.buffers, self.acls, self.calls = ReceiveBuffers(), AclTable(), Counter()
        metadata = MetadataCache()
        for name, count in (("t", 4), ("u", 2), (OFFSETS, SHARDS)):
            metadata._topic(name, Topics.topic_id(name)).partitions.update(dict.fromkeys(range(count)))
        super().__init__(metadata, offset_metadata_max_bytes=8)
        for shard in range(1, SHARDS):
            self.coordinator.start_loading(shard, 1)
            self.coordinator.finish_loading(shard, self.now_ms)
        self.members = [(name, "", -1, None) for name in ("a", "b", "c", "\N{GRINNING FACE} with a long name")]
        self._add_members()
        offsets = self.coordinator.registry._journal = journal.TopicJournal(OFFSETS, broker.replicas, broker.clock, 50)
        self.coordinator._context.wall_ms = broker.clock.wall_ms
        authorizer = Authorizer(AuthorizerSettings(allow_everyone_if_no_acl_found=True), self.acls)
        authorizer.logs_everything = False
        times, throttling, clock = broker.request_times, broker.throttling, broker.clock
        table = {COMMIT: OffsetHandlers(clock, self.coordinator, metadata).commit}
        versions = {COMMIT: OffsetCommitRequest.VERSIONS}
        self._dispatcher = Dispatcher(table, versions, None, None, authorizer, clock, None, metadata, times, throttling)
        commits = CommitContext(
            authorizer, clock, self.coordinator, offsets, metadata, broker.replicas, times, throttling
        )
        self.try_fetch = commits.before(never_fetch) if is_native else never_fetch

    def _add_members(self):
        for group, instance_id in (("classic", None), ("static", "instance")):
            waiting = self.join(group=group, instance_id=instance_id, session_timeout_ms=100_000)
            self.pass_time(7000)
            self.sync(waiting[0], group)
            self.members += [(group, waiting[0].member_id, waiting[0].generation_id, instance_id)] * 2
        message = ConsumerGroupHeartbeatRequest(
            group_id="n\xfc",
            member_id="m",
            rebalance_timeout_ms=1000,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        )
        self.members += [
            (message.group_id, "m", self.call("consumer_group_heartbeat", message, 1).member_epoch, None)
        ] * 2

    def handle(self, *arguments):
        self.calls["python"] += 1
        self._dispatcher.handle(*arguments)

    def disconnected(self, connection):
        pass

    def state(self):
        offsets = {
            (group.group_id, len(group.offsets.newest_writes()), topic, partition): committed._replace(order=0)
            for group in self.coordinator.all_groups()
            for topic, partition, committed in group.offsets
        }
        return offsets, {key: deadline_ms for key, (deadline_ms, _) in self.coordinator.timers._active.items()}


def random_request(rng, members, version):
    def pick(usual, *rare):
        return rng.choice(rare) if rng.random() < 0.015 else usual

    def partition():
        return OffsetCommitRequestPartition(
            partition_index=pick(rng.randrange(2), -1, 3, 4),
            committed_offset=pick(rng.randrange(2**40), -1, -(2**63), 2**63 - 1),
            committed_leader_epoch=rng.randrange(-1, 3),
            committed_metadata=pick(rng.choice(("", None, "üüüü")), "üüüü+"),
        )

    def topic():
        name = pick(rng.choice("tu"), "unknown", "", "ü")
        partitions = [partition() for _ in range(pick(rng.randint(1, 3), 0, 100))]
        return OffsetCommitRequestTopic(name=name, topic_id=Topics.topic_id(name), partitions=partitions)

    group_id, member_id, epoch, instance_id = rng.choice(members)
    return OffsetCommitRequest(
        group_id=pick(group_id, "", "other"),
        member_id=pick(member_id, "", "other"),
        generation_id_or_member_epoch=pick(epoch, -1, epoch - 1, epoch + 1),
        group_instance_id=pick(instance_id, None, "instance", "other") if version >= 7 else None,
        retention_time_ms=pick(-1, 0, 5000, -2),
        topics=[topic() for _ in range(pick(rng.randint(1, 2), 0))],
    )


def commit_randomly(directory, monkeypatch, seed, *, is_native):
    rng, history, codec = random.Random(seed), [], ("producer", "uncompressed")[seed % 2]
    cluster = ReplicaCluster(directory, seed, min_insync_replicas=2, segment_bytes=20_000, compression_type=codec)
    monkeypatch.setattr(journal, "asyncio", SimpleNamespace(get_running_loop=lambda: cluster.loop))
    monkeypatch.setattr(journal, "_native", NATIVE if is_native else None)
    monkeypatch.setattr(partition_log, "_append", NATIVE.append if is_native else None)
    cluster.start(1, 2)
    cluster.brokers[1].lead(1, 0, [1], replicas=[1], topic=OFFSETS)
    server = Server(cluster, is_native=is_native)
    clients = [Client(server), Client(server)]
    for step in range(400):
        if step % 10 == 0:
            cluster.cut = {frozenset((1, 2))} if rng.random() < 0.1 else set()
            for index in range(1, SHARDS):
                leader, isr = rng.choice(((1, [1, 2]),) * 9 + ((1, [1]), (2, [1, 2])))
                cluster.lead(leader, step, isr, partition_epoch=step, replicas=[1, 2], topic=OFFSETS, index=index)
            for pattern in (Pattern(ResourceType.GROUP, "*"), Pattern(ResourceType.TOPIC, "u")):
                denied = Entry("User:alice", "*", Operation.DESCRIBE, Permission.ALLOW)
                if step % 100 in (80, 90):
                    server.acls.replace(pattern, (denied,) if step % 100 == 80 and rng.random() < 0.6 else ())
        version = rng.choice(OffsetCommitRequest.VERSIONS)
        frame = bytearray(frame_of(random_request(rng, server.members, version), version, step))
        if rng.random() < 0.1:
            frame[rng.randrange(15, len(frame))] = rng.choice((0, 1, 0xFF, rng.randrange(256)))
        clients = [Client(server) if client.connection.is_closed else client for client in clients]
        rng.choice(clients).write(bytes(frame))
        cluster.loop.run(rng.choice((0, 5, 20)))
        history.append(([client.responses() for client in clients], server.state()))
    times = server.broker.request_times["OffsetCommit"]
    history += [times.versions, times.total.count, *(state_of(partition.log) for partition in server.broker.replicas)]
    cluster.close()
    return history, server.calls["python"]


@pytest.mark.parametrize("seed", range(3))
def test_commits_are_alike(tmp_path, monkeypatch, seed):
    native, left_to_python = commit_randomly(tmp_path / "c", monkeypatch, seed, is_native=True)
    reference, requests = commit_randomly(tmp_path / "python", monkeypatch, seed, is_native=False)
    for step, (in_c, in_python) in enumerate(zip(native, reference, strict=True)):
        assert in_c == in_python, f"step {step}"
    assert requests - left_to_python > 80
