"""The decisions of `corral move metadata`, without a cluster."""

import pytest

from corral.kafka.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ConfigType
from corral.kafka.client.errors import BrokerError, UnsupportedError
from corral.kafka.protocol.errors import ErrorCode
from corral.move.metadata_decisions import (
    ALL_BROKERS,
    Failure,
    Item,
    StoreConfigs,
    decide_broker_configs,
    decide_group_configs,
    decide_unreadable,
    decide_users,
)

GROUP = ConfigResource(ConfigType.GROUP, "g")
DENIED = BrokerError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)


def entry(value, is_own=True):
    source = ConfigSource.DYNAMIC_DEFAULT_BROKER if is_own else ConfigSource.DEFAULT
    return ConfigEntry(value, source, is_own, False, None, 0, "")


def broker(key="log.retention.ms", value="1", *, is_own=True, name="", topics=("t", "__corral_move"), hides=False):
    configs = {ALL_BROKERS: {}} | {ConfigResource(ConfigType.BROKER, name): {key: entry(value, is_own)}}
    return [*decide_broker_configs(configs, ["t"], topics, target_hides_topics=hides)]


def group(config):
    return [*decide_group_configs({GROUP: {"k": config}}, {})]


@pytest.mark.parametrize(
    ("actions", "expected"),
    [
        (broker(), [StoreConfigs(ALL_BROKERS, {"log.retention.ms": "1"})]),
        (broker(is_own=False), []),
        (group(entry("")), [StoreConfigs(GROUP, {"k": ""})]),
        (group(entry("1", is_own=False)), []),
        ([*decide_unreadable("ACLs", BrokerError(ErrorCode.SECURITY_DISABLED))], []),
    ],
)
def test_what_is_copied(actions, expected):
    assert actions == expected


@pytest.mark.parametrize(
    ("actions", "kind", "reason"),
    [
        (broker(name="1"), Item, "about one broker"),
        (broker("num.io.threads"), Item, "about the machines"),
        (broker("log.cleaner.threads"), Item, "about the machines"),
        (broker(value=None), Item, "secret"),
        (broker(topics=["own"]), Item, "such as own"),
        (broker(hides=True), Item, "the target hides"),
        (group(entry(None)), Item, "secret"),
        ([*decide_group_configs(None, {})], Item, "cannot list"),
        ([*decide_group_configs({}, {GROUP: DENIED})], Failure, "cannot read"),
        ([*decide_users({"ann": ["SHA-256", "SHA-512"]}, {"ann": ["SHA-256"]})], Item, "ann --mechanism SHA-512"),
        ([*decide_unreadable("users", UnsupportedError("too old"))], Item, "too old"),
        ([*decide_unreadable("ACLs", DENIED)], Failure, "ACLs: cluster authorization"),
    ],
)
def test_what_stays_behind_is_named(actions, kind, reason):
    (action,) = actions
    assert isinstance(action, kind)
    assert reason in action[-1]
