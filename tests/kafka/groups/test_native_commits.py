"""OffsetCommit gives the same responses, records and offsets with the C extension's parser as with the message."""

import random
from types import SimpleNamespace

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.security.acls import AclTable, Entry, Operation, Pattern, Permission, ResourceType
from corral.kafka.security.authorizer import Authorizer, AuthorizerSettings
from corral.kafka.server.offset_commits import OffsetCommits
from corral.system.native import NATIVE
from tests.support.kafka.groups import Groups, Topics

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")


class Coordinator(Groups):
    """With a classic group and a consumer group."""

    def __init__(self):
        super().__init__(offset_metadata_max_bytes=8)
        self.topics.topic_name = {Topics.topic_id(name): name for name in "tu"}.get
        (joined,) = self.form(1)
        message = ConsumerGroupHeartbeatRequest(
            group_id="nü", member_id="m", rebalance_timeout_ms=1000, subscribed_topic_names=["t"], topic_partitions=[]
        )
        epoch = self.call("consumer_group_heartbeat", message, 1).member_epoch
        self.members = [("g", joined.member_id, joined.generation_id), ("nü", "m", epoch), ("simple", "", -1)]
        self.responses = []

    def send(self, response, version):
        self.responses.append(response if isinstance(response, bytes) else bytes(response.encode(version)))

    def commit_in_c(self, body, version, authorizer=None):
        client = SimpleNamespace(principal="User:alice", client_host="127.0.0.1")
        responder = SimpleNamespace(version=version, connection=client, send=lambda sent: self.send(sent, version))
        commits = OffsetCommits(authorizer, SimpleNamespace(monotonic_ms=lambda: self.now_ms), self.coordinator.offsets)
        return commits.try_commit(responder, memoryview(b"head" + body), 4)

    def commit_in_python(self, body, version):
        try:
            message = OffsetCommitRequest.decode(body, version)
        except ProtocolError:
            return
        caller = SimpleNamespace(version=version)
        self.coordinator.commit_offsets(message, caller, lambda sent: self.send(sent, version), self.now_ms)

    def state(self):
        offsets = {
            (group.group_id, topic, partition): committed._replace(order=0)
            for group in self.coordinator.all_groups()
            for topic, partition, committed in group.offsets
        }
        return self.responses, self.journal.batches, offsets, sorted(self.coordinator.timers._active.keys(), key=repr)


def random_request(rng, members, version):
    def pick(usual, *rare):
        return rng.choice(rare) if rng.random() < 0.03 else usual

    def partition():
        return OffsetCommitRequestPartition(
            partition_index=pick(rng.randrange(2), -1, 3, 4),
            committed_offset=pick(rng.randrange(2**40), -1, -(2**63), 2**63 - 1),
            committed_leader_epoch=rng.randrange(-1, 3),
            committed_metadata=pick(rng.choice(("", None, "üüüü")), "üüüü+"),
        )

    def topic():
        name = pick(rng.choice("tu"), "unknown", "", "ü")
        partitions = [partition() for _ in range(pick(rng.randint(1, 3), 0, 501))]
        return OffsetCommitRequestTopic(name=name, topic_id=Topics.topic_id(name), partitions=partitions)

    group_id, member_id, epoch = rng.choice(members)
    return OffsetCommitRequest(
        group_id=pick(group_id, "", "other"),
        member_id=pick(member_id, "", "other"),
        generation_id_or_member_epoch=pick(epoch, -1, epoch - 1, epoch + 1),
        group_instance_id=pick(None, "instance") if version >= 7 else None,
        retention_time_ms=pick(-1, 0, 5000, -2),
        topics=[topic() for _ in range(pick(rng.randint(1, 2), 0))],
    )


@pytest.mark.parametrize("seed", range(4))
def test_commits_are_alike(seed):
    rng = random.Random(seed)
    native, reference = Coordinator(), Coordinator()
    handled = 0
    for _ in range(300):
        version = rng.choice(OffsetCommitRequest.VERSIONS)
        body = random_request(rng, native.members, version).encode(version)
        if rng.random() < 0.3:
            position = rng.randrange(len(body))
            body[position:] = rng.choice((b"", rng.randbytes(1) + body[position + 1 :]))
        error, is_slow = rng.choice((ErrorCode.NONE,) * 9 + (ErrorCode.NOT_COORDINATOR,)), rng.random() < 0.3
        for groups in (native, reference):
            groups.pass_time(20)
            groups.journal.error, groups.journal.is_slow = error, is_slow
            if not is_slow:
                groups.journal.finish()
        reference.commit_in_python(bytes(body), version)
        if native.commit_in_c(bytes(body), version):
            handled += 1
        else:
            native.commit_in_python(bytes(body), version)
        assert native.state() == reference.state()
    assert handled > 60


@pytest.mark.parametrize(("kind", "name"), [(ResourceType.GROUP, "g"), (ResourceType.TOPIC, "u")])
@pytest.mark.parametrize("version", [9, 10])
def test_a_denied_commit_is_left_to_the_handler(kind, name, version):
    groups, acls = Coordinator(), AclTable()
    authorizer = Authorizer(AuthorizerSettings(allow_everyone_if_no_acl_found=True), acls)
    authorizer.logs_everything = False
    group_id, member_id, epoch = groups.members[0]
    topics = [
        OffsetCommitRequestTopic(name=name, topic_id=Topics.topic_id(name), partitions=[OffsetCommitRequestPartition()])
        for name in "tu"
    ]
    request = OffsetCommitRequest(
        group_id=group_id, member_id=member_id, generation_id_or_member_epoch=epoch, topics=topics
    )
    assert groups.commit_in_c(request.encode(version), version, authorizer)
    acls.replace(Pattern(kind, name), (Entry("User:alice", "*", Operation.DESCRIBE, Permission.ALLOW),))
    assert not groups.commit_in_c(request.encode(version), version, authorizer)
    assert len(groups.responses) == 1
