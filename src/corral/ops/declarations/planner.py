"""Compares a cluster with the declarations, and lets the brokers validate the plan. Functions raise ClientError."""

from __future__ import annotations

import asyncio
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin import rebalancing
from corral.kafka.admin.configs import ConfigResource, ConfigType, alter_configs
from corral.kafka.admin.permissions import describe_topic_operations, may_alter_cluster
from corral.kafka.admin.quotas import alter_quotas
from corral.kafka.admin.topics import create_partitions, create_topics
from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import Operation
from corral.ops.declarations.access import Access, caller_name
from corral.ops.declarations.logins import compare_passwords
from corral.ops.declarations.model import MECHANISM
from corral.ops.declarations.plan import Plan, some_names
from corral.ops.declarations.state import (
    UsersState,
    has_hidden_topics,
    read_brokers,
    read_mechanisms,
    read_rights,
    read_topics,
    user_of,
)
from corral.ops.declarations.topic_plan import plan_topics
from corral.ops.declarations.user_plan import UserPlanner
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.errors import ClientError
    from corral.ops.declarations.model import Declarations, Topic
    from corral.ops.declarations.plan import Change, Policy
    from corral.ops.declarations.state import TopicsState

    Progress = Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
    """Takes what is being done and a number of items. The block gets a function that counts finished items."""

_FIELDS: Final[Mapping[int, str]] = {
    ErrorCode.INVALID_PARTITIONS: "partitions",
    ErrorCode.INVALID_REPLICATION_FACTOR: "replicas",
}


class Effect(NamedTuple):
    """What a cluster shows after a plan was carried out."""

    missing: list[Change]
    """The changes that it still lacks at the deadline."""
    unreadable: list[str]
    """What can no longer be compared, mostly because new ACLs hide it from the caller."""


def no_progress(_doing: str, _total: int) -> AbstractContextManager[Callable[[int], None]]:
    """Shows nothing."""
    return nullcontext(lambda _: None)


async def make_plan(
    client: KafkaClient,
    declared: Declarations,
    policy: Policy,
    progress: Progress = no_progress,
    verified: Iterable[str] = (),
) -> Plan:
    """Read the cluster, and plan. It changes nothing. ``verified`` users are known to have their declared password."""
    plan, brokers = Plan(), await read_brokers(client)
    needs_users = declared.users or "users" in policy.prunes
    mechanisms = await read_mechanisms(client) if needs_users else None
    stored = {name for name, own in (mechanisms or {}).items() if MECHANISM in own}
    passwords, known = {} if policy.keeps_passwords else declared.passwords, set(verified)
    doubtful = {name: text for name, text in passwords.items() if name in stored and name not in known}

    async def read_rest() -> tuple[UsersState, TopicsState]:
        users = await read_rights(client, mechanisms) if needs_users else UsersState()
        return users, await read_topics(client, declared.topics)

    with progress("Comparing passwords", len(doubtful)) as advance:
        logins, (users, topics) = await asyncio.gather(
            compare_passwords(client, doubtful, brokers[0] if brokers else {}, advance), read_rest()
        )
    logins |= dict.fromkeys(known, True)
    plan_topics(plan, declared, topics, brokers, policy)
    if "topics" in policy.prunes and await has_hidden_topics(client, topics.cluster):
        plan.is_complete = False
        plan.notes.append("ACLs hide topics from this user, so those are not pruned")
    if plan.deleted_topics and any((each.get("delete.topic.enable") or "").lower() == "false" for each in brokers):
        plan.refusals.append("topics cannot be pruned, because the brokers have delete.topic.enable=false")
    UserPlanner(plan, declared, users, Access(caller_name(client.properties), brokers, users.acls), policy).run(logins)
    return plan


def by_count(counts: Mapping[str, int]) -> dict[int, list[str]]:
    """The topics for each number of replicas."""
    grouped: dict[int, list[str]] = {}
    for name, count in counts.items():
        grouped.setdefault(count, []).append(name)
    return grouped


async def validate(client: KafkaClient, declared: Declarations, plan: Plan) -> list[str]:
    """Why the brokers would refuse parts of a plan. It changes nothing."""
    topics, problems = declared.topics, []
    _, errors = (await create_topics(client, plan.new_topics, validate_only=True)).split()
    problems += [_topic_problem(topics[name], error) for name, error in errors.items()]
    changes = {ConfigResource(ConfigType.TOPIC, name): settings for name, settings in plan.settings.items()}
    _, refused = (await alter_configs(client, changes, validate_only=True)).split()
    problems += [_topic_problem(topics[resource.name], error) for resource, error in refused.items()]
    _, errors = (await create_partitions(client, plan.partitions, validate_only=True)).split()
    problems += [topics[name].problem(str(error), "partitions") for name, error in errors.items()]
    for count, names in by_count(plan.more_replicas | plan.fewer_replicas).items():
        try:
            await rebalancing.plan_topics(client, names, None, count)
        except (rebalancing.PlanError, BrokerError) as error:
            problems += [topics[name].problem(str(error), "replicas") for name in names]
    return problems + await _validate_quotas(client, declared, plan) + await _missing_rights(client, plan)


def _named_key(error: ClientError, keys: Iterable[str]) -> str:
    """The key that an error is about. retention.ms is also a part of delete.retention.ms, so the longest one wins."""
    return max((key for key in keys if key in str(error)), key=len, default="")


def _topic_problem(topic: Topic, error: ClientError) -> str:
    return topic.problem(str(error), _FIELDS.get(error.code) or _named_key(error, topic.settings))


async def _validate_quotas(client: KafkaClient, declared: Declarations, plan: Plan) -> list[str]:
    problems = []
    results = await alter_quotas(
        client, {(("user", name),): ops for name, ops in plan.quotas.items()}, validate_only=True
    )
    for entity, error in results.split()[1].items():
        if (user := declared.users.get(user_of(entity) or "")) is None:
            problems.append(f"user {user_of(entity)}: {error}")
        else:
            source = user.sources.get(_named_key(error, user.quotas)) or min(user.sources.values(), default=None)
            problems.append(user.problem(str(error), source))
    return problems


async def _missing_rights(client: KafkaClient, plan: Plan) -> list[str]:
    """The requests for these changes have no way to only validate."""
    problems = []
    passwords = plan.passwords or plan.unverified_passwords or plan.deleted_passwords
    needs_alter = passwords or plan.added_acls or plan.removed_acls or plan.more_replicas or plan.fewer_replicas
    if needs_alter and not await may_alter_cluster(client):
        problems.append("this user may not change ACLs, passwords and replicas: it lacks Alter on the cluster")
    if plan.deleted_topics:
        rights = await describe_topic_operations(client, plan.deleted_topics)
        if refused := [name for name, each in rights.items() if Operation.DELETE not in each.allowed]:
            problems.append(f"this user may not delete the topics {some_names(refused)}")
    return problems


async def wait_for_effect(
    client: KafkaClient, declared: Declarations, policy: Policy, made: Plan, progress: Progress = no_progress
) -> Effect:
    """Wait until the cluster shows the changes of a plan."""
    verified = declared.passwords.keys() - made.passwords.keys()
    planned = {(change.kind, change.name) for change in made.changes}
    backoff = client.backoff(timeouts.change_s())
    while True:
        try:
            plan = await make_plan(client, declared, policy, progress, verified)
        except BrokerError as error:
            if error.code != ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                raise
            return Effect([], [str(error)])
        left = [change for change in plan.changes if (change.kind, change.name) in planned]
        if not left or backoff.expired:
            return Effect(left, plan.errors)
        await asyncio.sleep(backoff.next())
