"""The steps that carry a plan out, in an order in which each interruption leaves a safe cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.admin.acls import create_acls, delete_acls
from corral.kafka.admin.configs import ConfigResource, ConfigType, alter_configs
from corral.kafka.admin.passwords import set_passwords
from corral.kafka.admin.quotas import alter_quotas
from corral.kafka.admin.results import Results
from corral.kafka.admin.topics import create_partitions, create_topics, delete_topics
from corral.kafka.admin.users import delete_password
from corral.kafka.client.errors import ClientError
from corral.kafka.security.acls import Filter, Permission
from corral.ops.declarations.model import MECHANISM, USER_PREFIX
from corral.ops.declarations.user_plan import as_rules
from corral.ops.declarations.validation import by_count

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

    from corral.kafka.admin.acls import AclBinding
    from corral.kafka.client.client import KafkaClient
    from corral.ops.declarations.model import Declarations
    from corral.ops.declarations.plan import Plan

_AT_ONCE: Final = 200
"""Items in one request. A broker with a slow disk must open the logs of that many topics within the timeout."""


class Step(NamedTuple):
    """Changes of one kind."""

    doing: str
    operation: Callable[[KafkaClient, Any], Awaitable[Results[Any, Any]]]
    """Takes some of the items."""
    items: Mapping[Any, Any]
    describe: Callable[[Any], str] = str
    """Names the key of an item in a message."""
    can_undo: bool = False
    """Whether :func:`undo_step` takes back this step and all before it."""


class Reassignment(NamedTuple):
    """A step that gives topics another number of replicas. It takes as long as copying their records."""

    topics: list[str]
    replicas: int


class Validation:
    """A step that validates the rest of the plan under its new ACLs. :func:`undo_step` takes back all before it."""


def steps(plan: Plan, declared: Declarations) -> list[Step | Validation | Reassignment]:
    """The steps that have something to do.

    A user gets its password after its limits, and an ACL that denies is there as long as one that allows. Replicas are
    added before ``min.insync.replicas`` rises, and removed after it falls. What cannot be undone comes last.
    """

    def acls(bindings: list[AclBinding], permission: Permission) -> dict[AclBinding, None]:
        return {binding: None for binding in bindings if binding.entry.permission == permission}

    def with_source(binding: AclBinding) -> str:
        user = declared.users[binding.entry.principal.removeprefix(USER_PREFIX)]
        return user.problem(str(as_rules([binding])[0]), user.acls[binding])

    def reassignments(counts: Mapping[str, int]) -> Iterator[Reassignment]:
        return (Reassignment(names, count) for count, names in by_count(counts).items())

    quotas = {(("user", name),): changes for name, changes in plan.quotas.items()}
    settings = {ConfigResource(ConfigType.TOPIC, name): changes for name, changes in plan.settings.items()}
    # Brokers cannot validate ACLs. So they come first, while a refusal can still leave the cluster as it was.
    first = [
        Step("Adding ACLs that deny", create_acls, acls(plan.added_acls, Permission.DENY), with_source, can_undo=True),
        Step("Adding ACLs", create_acls, acls(plan.added_acls, Permission.ALLOW), with_source, can_undo=True),
    ]
    rest: list[Step | Reassignment] = [
        Step("Creating topics", create_topics, plan.new_topics),
        Step("Changing quotas", alter_quotas, quotas, lambda entity: entity[0][1]),
        Step("Setting passwords", _set_passwords, plan.passwords | plan.unverified_passwords),
        *reassignments(plan.more_replicas),
        Step("Changing settings", alter_configs, settings),
        *reassignments(plan.fewer_replicas),
        Step("Adding partitions", create_partitions, plan.partitions),
        Step("Deleting passwords", _delete_passwords, dict.fromkeys(plan.deleted_passwords), lambda pair: pair[0]),
        Step("Removing ACLs", _delete_acls, acls(plan.removed_acls, Permission.ALLOW), _describe_acl),
        Step("Removing ACLs that deny", _delete_acls, acls(plan.removed_acls, Permission.DENY), _describe_acl),
        Step("Deleting topics", delete_topics, plan.deleted_topics),
    ]
    first = [step for step in first if step.items]
    rest = [step for step in rest if isinstance(step, Reassignment) or step.items]
    return [*first, *([Validation()] if first and rest else []), *rest]


def undo_step(plan: Plan) -> Step:
    """The step that removes the ACLs that a plan adds. Those that deny go last."""
    added = sorted(plan.added_acls, key=lambda binding: binding.entry.permission == Permission.DENY)
    return Step("Taking the ACLs back", _delete_acls, dict.fromkeys(added), _describe_acl)


async def run_step(client: KafkaClient, step: Step, advance: Callable[[int], None]) -> tuple[int, list[str]]:
    """Make the changes of a step until a request has errors. Returns how many were made, and the errors."""
    items, done = list(step.items.items()), 0
    for start in range(0, len(items), _AT_ONCE):
        try:
            values, errors = (await step.operation(client, dict(items[start : start + _AT_ONCE]))).split()
        except ClientError as error:
            return done, [str(error)]
        done += len(values)
        advance(len(values))
        if errors:
            return done, [f"{step.describe(key)}: {error}" for key, error in errors.items()]
    return done, []


def _describe_acl(binding: AclBinding) -> str:
    return f"{binding.entry.principal}: {as_rules([binding])[0]}"


async def _set_passwords(client: KafkaClient, passwords: Mapping[str, str]) -> Results[str, None]:
    return await set_passwords(client, MECHANISM, passwords)


async def _delete_passwords(client: KafkaClient, pairs: Mapping[tuple[str, str], None]) -> Results[Any, None]:
    outcomes: dict[tuple[str, str], ClientError | None] = {}
    for pair in pairs:
        try:
            await delete_password(client, *pair)
        except ClientError as error:
            return Results({**outcomes, pair: error})
        outcomes[pair] = None
    return Results(outcomes)


async def _delete_acls(client: KafkaClient, bindings: Mapping[AclBinding, None]) -> Results[AclBinding, None]:
    filters = {Filter._make((*binding.pattern, *binding.entry)): binding for binding in bindings}
    _, errors = (await delete_acls(client, filters)).split()
    return Results({binding: errors.get(wanted) for wanted, binding in filters.items()})
