"""Access rights for a topic: the rules of Kafka's authorizer."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Any, Final, TypeVar

from corral.console.errors import ConsoleError
from corral.console.messaging.brokers import check
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.security import (
    AclCreation,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResponse,
)
from corral.kafka.security.acls import Operation, PatternType, Permission, ResourceType, title

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers

E = TypeVar("E", bound=enum.IntEnum)

_ANY: Final = 1
"""In a filter: every operation, or every permission."""


async def list_rules(brokers: Brokers, topic: str) -> dict[str, Any]:
    """The rules that are for a topic, also by a prefix or by ``*``; None if the brokers check no rights."""
    request = DescribeAclsRequest(
        resource_type_filter=ResourceType.TOPIC,
        resource_name_filter=topic,
        pattern_type_filter=PatternType.MATCH,
        principal_filter=None,
        host_filter=None,
        operation=_ANY,
        permission_type=_ANY,
    )
    found = await brokers.ask_any(request, DescribeAclsResponse)
    if found.error_code == ErrorCode.SECURITY_DISABLED:
        return {"rules": None}
    check(found.error_code, f"the rules for {topic}", found.error_message)
    rules = [
        {
            "resource": resource.resource_name,
            "is_prefix": resource.pattern_type == PatternType.PREFIXED,
            "principal": each.principal,
            "host": each.host,
            "operation": title(Operation(each.operation)),
            "permission": title(Permission(each.permission_type)),
        }
        for resource in found.resources
        for each in resource.acls
    ]
    return {"rules": sorted(rules, key=lambda each: (each["permission"] != "Deny", *map(str, each.values())))}


async def add_rule(brokers: Brokers, rule: Mapping[str, Any]) -> None:
    """Add a rule as :func:`list_rules` describes it. Raises ConsoleError."""
    creation = AclCreation(
        resource_type=ResourceType.TOPIC,
        resource_name=_text(rule, "resource"),
        resource_pattern_type=_pattern(rule),
        principal=_principal(rule),
        host=_text(rule, "host"),
        operation=_member(Operation, rule, "operation"),
        permission_type=_member(Permission, rule, "permission"),
    )
    (result,) = (await brokers.ask_any(CreateAclsRequest(creations=[creation]), CreateAclsResponse)).results
    check(result.error_code, "the rule", result.error_message)


async def delete_rule(brokers: Brokers, rule: Mapping[str, Any]) -> None:
    """Delete a rule as :func:`list_rules` describes it. Raises ConsoleError."""
    deletion = DeleteAclsFilter(
        resource_type_filter=ResourceType.TOPIC,
        resource_name_filter=_text(rule, "resource"),
        pattern_type_filter=_pattern(rule),
        principal_filter=_text(rule, "principal"),
        host_filter=_text(rule, "host"),
        operation=_member(Operation, rule, "operation"),
        permission_type=_member(Permission, rule, "permission"),
    )
    (result,) = (await brokers.ask_any(DeleteAclsRequest(filters=[deletion]), DeleteAclsResponse)).filter_results
    check(result.error_code, "the rule", result.error_message)


def _pattern(rule: Mapping[str, Any]) -> PatternType:
    return PatternType.PREFIXED if rule.get("is_prefix") else PatternType.LITERAL


def _principal(rule: Mapping[str, Any]) -> str:
    """The user with the type that brokers want, which people leave out."""
    name = _text(rule, "principal")
    return name if ":" in name else f"User:{name}"


def _text(rule: Mapping[str, Any], name: str) -> str:
    value = rule.get(name)
    if not isinstance(value, str) or not value.strip():
        raise ConsoleError(f"{name} is missing")
    return value.strip()


def _member(kind: type[E], rule: Mapping[str, Any], name: str) -> E:
    value = _text(rule, name)
    for each in kind:
        if title(each) == value:
            return each
    raise ConsoleError(f"{name} must be one of {', '.join(map(title, kind))}")
