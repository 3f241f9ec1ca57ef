"""Which metadata of a whole cluster is copied, in which order, and why the rest stays behind. This has no I/O."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from corral.kafka.admin.configs import ConfigResource, ConfigSource, ConfigType
from corral.kafka.client.errors import ClientError, UnsupportedError
from corral.kafka.copying.inventory import PROGRESS_TOPIC
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import ResourceType

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from corral.kafka.admin.acls import AclBinding
    from corral.kafka.admin.configs import ConfigEntry

    Configs = Mapping[ConfigResource, Mapping[str, ConfigEntry]]

ALL_BROKERS: Final = ConfigResource(ConfigType.BROKER, "")
_PORTABLE: Final = (
    *("log.", "compression.", "message.max.bytes", "min.insync.replicas", "unclean.leader.election.enable"),
    *("producer.id.expiration.ms", "transaction."),
)
"""Prefixes of the dynamic broker configs that are about the data. Others are about machines and listeners."""
_CLEANER_SIZES: Final = ("log.cleaner.threads", "log.cleaner.io.", "log.cleaner.dedupe.")
_ABSENT: Final = (ErrorCode.SECURITY_DISABLED, ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED)


class Item(NamedTuple):
    """Something that the source has."""

    name: str
    problem: str = ""
    """Why the target does not get it."""


class Failure(NamedTuple):
    """An error of the command. The other actions still run."""

    message: str


class StoreConfigs(NamedTuple):
    """Set dynamic configs at the target."""

    resource: ConfigResource
    settings: Mapping[str, str]


class CreateAcls(NamedTuple):
    """Create ACLs at the target, the ``last`` ones in one request."""

    first: Sequence[AclBinding]
    last: Sequence[AclBinding]


Action: TypeAlias = Item | Failure | StoreConfigs | CreateAcls


def decide_broker_configs(
    configs: Configs, source_topics: Collection[str], target_topics: Collection[str], *, target_hides_topics: bool
) -> Iterator[Action]:
    """Defaults are not copied if the target may have topics of its own: a shorter retention would delete records."""
    for broker, entries in configs.items():
        if broker != ALL_BROKERS:
            yield from (Item(f"{key} of {broker}", "it is about one broker") for key in entries if entries[key].is_own)
    problem = ""
    if others := {*target_topics} - {*source_topics, PROGRESS_TOPIC}:
        problem = f"it would also change topics that only the target has, such as {min(others)}"
    elif target_hides_topics:
        problem = (
            "it would also change any topics that the target hides: this user lacks the ACL Describe for all topics"
        )
    portable = {}
    for key, entry in configs[ALL_BROKERS].items():
        if entry.source != ConfigSource.DYNAMIC_DEFAULT_BROKER:
            continue
        if entry.value is None or not key.startswith(_PORTABLE) or key.startswith(_CLEANER_SIZES):
            yield Item(f"{key} of all brokers", "it is secret, or about the machines")
        elif problem:
            yield Item(f"{key}={entry.value} of all brokers", problem)
        else:
            portable[key] = entry.value
    if portable:
        yield StoreConfigs(ALL_BROKERS, portable)


def decide_group_configs(configs: Configs | None, errors: Mapping[ConfigResource, ClientError]) -> Iterator[Action]:
    """``configs`` is None if the source cannot list the groups that have any."""
    if configs is None:
        problem = "the source cannot list them. `cutover` copies those of the groups that move"
        yield Item("configs of groups, if there are any", problem)
        return
    yield from (Failure(f"cannot read the configs of {group}: {error}") for group, error in errors.items())
    for group, entries in configs.items():
        own = {key: entry.value for key, entry in entries.items() if entry.is_own}
        yield from (Item(f"{key} of {group}", "it is secret") for key, value in own.items() if value is None)
        # Kafka still lists a group after its last config was deleted.
        if settings := {key: value for key, value in own.items() if value is not None}:
            yield StoreConfigs(group, settings)


def decide_users(source: Mapping[str, Collection[str]], target: Mapping[str, Collection[str]]) -> Iterator[Action]:
    """Given the SCRAM mechanisms of each user. A broker does not reveal the salted password, which the target needs."""
    for user in sorted(source):
        for mechanism in sorted({*source[user]} - {*target.get(user, ())}):
            command = f"corral user create {shlex.quote(user)} --mechanism {mechanism} -b NEW"
            yield Item(f"{mechanism} user {user}", f"set the password with `{command}`")


def decide_acls(bindings: Sequence[AclBinding]) -> Iterator[Action]:
    """Those of the cluster resource come last, because this user may be unable to add more once it has ACLs."""
    yield CreateAcls(
        [binding for binding in bindings if binding.pattern.resource_type != ResourceType.CLUSTER],
        [binding for binding in bindings if binding.pattern.resource_type == ResourceType.CLUSTER],
    )


def decide_unreadable(kind: str, error: ClientError) -> Iterator[Action]:
    """What it means that a kind of metadata cannot be read."""
    if isinstance(error, UnsupportedError):
        yield Item(f"{kind}, if there are any", str(error))
    elif error.code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED:
        yield Item(f"{kind}, if there are any", "only an authenticated client can list them")
    elif error.code not in _ABSENT:
        yield Failure(f"{kind}: {error}")
