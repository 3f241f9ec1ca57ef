"""Copies the metadata that belongs to no topic, for a cluster that moves as a whole, and names what stays behind."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.acls import create_acls, describe_acls
from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.configs import (
    ConfigResource,
    ConfigSource,
    ConfigType,
    describe_configs,
    list_configured_groups,
)
from corral.kafka.admin.tokens import describe_tokens
from corral.kafka.admin.users import describe_users
from corral.kafka.client.errors import ClientError, UnsupportedError
from corral.kafka.copying.group_offsets import store_settings
from corral.kafka.copying.inventory import PROGRESS_TOPIC
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import Filter, Operation, Permission, ResourceType

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.admin.acls import AclBinding
    from corral.kafka.copying.client import CopyClient

_DEFAULTS: Final = ConfigResource(ConfigType.BROKER, "")
_PORTABLE: Final = (
    *("log.", "compression.", "message.max.bytes", "min.insync.replicas", "unclean.leader.election.enable"),
    *("producer.id.expiration.ms", "transaction."),
)
"""Beginnings of the dynamic broker configs that are about the data. Others are about machines and listeners."""
_CLEANER_SIZES: Final = ("log.cleaner.threads", "log.cleaner.io.", "log.cleaner.dedupe.")
_ABSENT: Final = (ErrorCode.SECURITY_DISABLED, ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED)


class Item(NamedTuple):
    """Something that the source has."""

    name: str
    problem: str = ""
    """Why the target does not get it."""


class MetadataCopy:
    """See the module. Nothing is deleted at the target."""

    def __init__(self, source: CopyClient, target: CopyClient, *, is_dry_run: bool) -> None:
        self._source = source
        self._target = target
        self._is_dry_run = is_dry_run
        self._items: list[Item] = []
        self._errors: list[str] = []

    async def run(self) -> tuple[list[Item], list[str]]:
        """Returns the items, and the errors."""
        steps = {
            "configs of brokers": self._copy_broker_configs,
            "configs of groups": self._copy_group_configs,
            "SCRAM users": self._name_users,
            "delegation tokens": self._name_tokens,
            # Last, because with allow.everyone.if.no.acl.found the first ACL of a resource shuts out other users.
            "ACLs": self._copy_acls,
        }
        for kind, step in steps.items():
            try:
                await step()
            except UnsupportedError as error:
                self._items.append(Item(f"{kind}, if there are any", str(error)))
            except ClientError as error:
                if error.code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED:
                    self._items.append(Item(f"{kind}, if there are any", "only an authenticated client can list them"))
                elif error.code not in _ABSENT:
                    self._errors.append(f"{kind}: {error}")
        return self._items, self._errors

    async def _copy_broker_configs(self) -> None:
        source, target = await describe_cluster(self._source), await describe_cluster(self._target)
        brokers = [ConfigResource(ConfigType.BROKER, str(broker_id)) for broker_id in sorted(source.brokers)]
        configs = (await describe_configs(self._source, [_DEFAULTS, *brokers])).complete()
        for broker in brokers:
            own = [key for key, entry in configs[broker].items() if entry.is_own]
            self._items += [Item(f"{key} of {broker}", "it is about one broker") for key in own]
        # A shorter retention would delete their records.
        others = [name for name, topic in target.topics.items() if not topic.is_internal]
        others = [name for name in others if name not in source.topics and name != PROGRESS_TOPIC]
        portable = {}
        for key, entry in configs[_DEFAULTS].items():
            if entry.source != ConfigSource.DYNAMIC_DEFAULT_BROKER:
                continue
            if entry.value is None or not key.startswith(_PORTABLE) or key.startswith(_CLEANER_SIZES):
                self._items.append(Item(f"{key} of all brokers", "it is secret, or about the machines"))
            elif others:
                problem = f"it would also change topics that only the target has, such as {others[0]}"
                self._items.append(Item(f"{key}={entry.value} of all brokers", problem))
            else:
                portable[key] = entry.value
        await self._store(_DEFAULTS, "all brokers", portable)

    async def _copy_group_configs(self) -> None:
        names = await list_configured_groups(self._source)
        if names is None:
            problem = "the source cannot list them. `cutover` copies those of the groups that move"
            self._items.append(Item("configs of groups, if there are any", problem))
        for name in names or ():
            resource = ConfigResource(ConfigType.GROUP, name)
            values, errors = (await describe_configs(self._source, [resource])).split()
            self._errors += [f"cannot read the configs of {resource}: {error}" for error in errors.values()]
            # Kafka still lists a group after its last config was deleted.
            settings = {key: entry.value or "" for key, entry in values.get(resource, {}).items() if entry.is_own}
            await self._store(resource, str(resource), settings)

    async def _store(self, resource: ConfigResource, owner: str, settings: Mapping[str, str]) -> None:
        refused = {} if self._is_dry_run else await store_settings(self._target, resource, settings)
        self._items += [Item(f"{key}={text} of {owner}", str(refused.get(key, ""))) for key, text in settings.items()]

    async def _name_users(self) -> None:
        """A broker stores and tells neither the password nor the salted password, which the target would need."""
        users = (await describe_users(self._source)).complete()
        there = (await describe_users(self._target)).complete() if users else {}
        for user, mechanisms in sorted(users.items()):
            for mechanism in sorted(mechanisms.keys() - there.get(user, {}).keys()):
                command = f"corral user create {shlex.quote(user)} --mechanism {mechanism} -b NEW"
                self._items.append(Item(f"{mechanism} user {user}", f"set the password with `{command}`"))

    async def _name_tokens(self) -> None:
        for token in await describe_tokens(self._source):
            self._items.append(Item(f"delegation token {token.token_id} of {token.owner}", "create a new one"))

    async def _copy_acls(self) -> None:
        bindings = await describe_acls(self._source, Filter())
        refused: dict[AclBinding, ClientError] = {}
        if not self._is_dry_run:
            # Last and in one request, because this user may be unable to add more once the cluster resource has ACLs.
            for is_last in (False, True):
                part = [each for each in bindings if (each.pattern.resource_type == ResourceType.CLUSTER) == is_last]
                refused |= (await create_acls(self._target, part, at_once=is_last)).split()[1]
        self._items += [Item(_describe(binding), str(refused.get(binding, ""))) for binding in bindings]
        if refused:
            self._errors.append(f"ACLs that the target has refused: {len(refused)}. Its users may have other access")


def _describe(binding: AclBinding) -> str:
    (resource_type, name, _), (principal, _, operation, permission) = binding
    words = [
        next((member.name for member in kind if member == number), str(number))
        for kind, number in ((Permission, permission), (Operation, operation), (ResourceType, resource_type))
    ]
    return f"ACL {words[0]} {words[1]} for {principal} on {words[2]} {name}"
