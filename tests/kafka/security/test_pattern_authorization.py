"""The regular expression of a consumer matches only topics that this member may describe (KAFKA-18813)."""

from __future__ import annotations

from corral.kafka.groups.ports import Caller
from corral.kafka.protocol.messages.common import TopicIdPartitions
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from corral.kafka.security.acls import AclTable, Entry, Operation, Pattern, Permission, ResourceType
from corral.kafka.security.authorizer import Authorizer, AuthorizerSettings
from tests.support.kafka.groups import Groups, Topics


class Member:
    """Subscribes to ``ev.*`` as the user of the same name, and acknowledges each assignment."""

    client_host = "10.0.0.1"

    def __init__(self, name):
        self.principal = f"User:{name}"
        self.epoch = 0
        self.owned = []

    def heartbeat(self, groups, authorizer):
        request = ConsumerGroupHeartbeatRequest(
            group_id="g",
            member_id=self.principal,
            member_epoch=self.epoch,
            rebalance_timeout_ms=60_000,
            subscribed_topic_regex="ev.*",
            topic_partitions=self.owned,
        )
        responses = []
        caller = Caller("c", self.client_host, 1, authorizer.topic_filter(self))
        groups.coordinator.consumer_group_heartbeat(request, caller, responses.append, groups.now_ms)
        assert not responses[0].error_code
        self.epoch = responses[0].member_epoch
        self.owned = [
            TopicIdPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
            for topic in responses[0].assignment.topic_partitions
        ]
        return {groups.topics.topic_name(topic.topic_id) for topic in self.owned}


def test_each_member_gets_only_its_topics_while_acls_topics_and_coordinators_change():
    groups = Groups(Topics(ev1=4, ev2=4, ev_secret=4))
    acls = AclTable()
    authorizer = Authorizer(AuthorizerSettings(), acls)
    ann, bob = Member("ann"), Member("bob")

    def allow(topic, *members):
        entries = tuple(Entry(member.principal, "*", Operation.READ, Permission.ALLOW) for member in members)
        acls.replace(Pattern(ResourceType.TOPIC, topic), entries)

    def create(topic):
        groups.topics.topics[topic] = 2
        groups.coordinator.topics_changed()

    def settle():
        for _ in range(4):
            groups.pass_time(5000)
            topics = [member.heartbeat(groups, authorizer) for member in (ann, bob)]
            assert all("ev_secret" not in names for names in topics)
        return topics

    allow("ev1", ann)
    allow("ev2", bob)
    assert settle() == [{"ev1"}, {"ev2"}]

    allow("ev2", ann, bob)
    allow("ev1")
    assert settle() == [{"ev2"}, {"ev2"}]

    epoch = ann.epoch
    allow("ev3", bob)
    groups.restart()
    assert settle() == [{"ev2"}, {"ev2"}]
    assert ann.epoch == epoch, "neither an unrelated ACL nor a new coordinator causes a rebalance"

    # The group as a whole keeps its topics, and another member is the first to see the change.
    allow("ev2", ann)
    create("other")
    assert settle() == [{"ev2"}, set()]

    create("ev3")
    assert settle() == [{"ev2"}, {"ev3"}]
