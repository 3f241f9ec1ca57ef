"""Copies the metadata that belongs to no topic, for a cluster that moves as a whole, and names what stays behind."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.admin.acls import create_acls, describe_acls
from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.configs import (
    ConfigResource,
    ConfigType,
    describe_configs,
    list_configured_groups,
)
from corral.kafka.admin.tokens import describe_tokens
from corral.kafka.admin.users import describe_users
from corral.kafka.client.errors import ClientError
from corral.kafka.copying.group_offsets import store_settings
from corral.kafka.copying.inventory import describe_unseen
from corral.kafka.security.acls import Filter, Operation, Permission, ResourceType
from corral.move.metadata_decisions import (
    ALL_BROKERS,
    Action,
    CreateAcls,
    Failure,
    Item,
    StoreConfigs,
    decide_acls,
    decide_broker_configs,
    decide_group_configs,
    decide_unreadable,
    decide_users,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.admin.acls import AclBinding
    from corral.kafka.copying.client import CopyClient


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
        planners = {
            "configs of brokers": self._plan_broker_configs,
            "configs of groups": self._plan_group_configs,
            "SCRAM users": self._plan_users,
            "delegation tokens": self._plan_tokens,
            # Last, because with allow.everyone.if.no.acl.found the first ACL of a resource shuts out other users.
            "ACLs": self._plan_acls,
        }
        for kind, plan in planners.items():
            try:
                actions = await plan()
            except ClientError as error:
                actions = decide_unreadable(kind, error)
            try:
                for action in actions:
                    await self._perform(action)
            except ClientError as error:
                self._errors.append(f"{kind}: {error}")
        return self._items, self._errors

    async def _plan_broker_configs(self) -> Iterable[Action]:
        source, target = await describe_cluster(self._source), await describe_cluster(self._target)
        brokers = [ConfigResource(ConfigType.BROKER, str(broker_id)) for broker_id in sorted(source.brokers)]
        return decide_broker_configs(
            (await describe_configs(self._source, [ALL_BROKERS, *brokers])).complete(),
            source.topics,
            [name for name, topic in target.topics.items() if not topic.is_internal],
            target_hides_topics=bool(await describe_unseen(self._target, ["*"])),
        )

    async def _plan_group_configs(self) -> Iterable[Action]:
        names = await list_configured_groups(self._source)
        if names is None:
            return decide_group_configs(None, {})
        groups = [ConfigResource(ConfigType.GROUP, name) for name in names]
        return decide_group_configs(*(await describe_configs(self._source, groups)).split())

    async def _plan_users(self) -> Iterable[Action]:
        users = (await describe_users(self._source)).complete()
        return decide_users(users, (await describe_users(self._target)).complete() if users else {})

    async def _plan_tokens(self) -> Iterable[Action]:
        tokens = await describe_tokens(self._source)
        return [Item(f"delegation token {token.token_id} of {token.owner}", "create a new one") for token in tokens]

    async def _plan_acls(self) -> Iterable[Action]:
        return decide_acls(await describe_acls(self._source, Filter()))

    async def _perform(self, action: Action) -> None:
        match action:
            case Item():
                self._items.append(action)
            case Failure():
                self._errors.append(action.message)
            case StoreConfigs():
                await self._store_configs(action)
            case CreateAcls():
                await self._create_acls(action)

    async def _store_configs(self, action: StoreConfigs) -> None:
        resource, settings = action
        owner = "all brokers" if resource == ALL_BROKERS else resource
        refused = {} if self._is_dry_run else await store_settings(self._target, resource, settings)
        self._items += [Item(f"{key}={text} of {owner}", str(refused.get(key, ""))) for key, text in settings.items()]

    async def _create_acls(self, action: CreateAcls) -> None:
        refused: dict[AclBinding, ClientError] = {}
        for bindings, at_once in ((action.first, False), (action.last, True)):
            if bindings and not self._is_dry_run:
                refused |= (await create_acls(self._target, bindings, at_once=at_once)).split()[1]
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
