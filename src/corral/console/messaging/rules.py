"""The ACLs of a topic, which the page calls rules."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Any, TypeVar

from corral.console.errors import ConsoleError
from corral.kafka.admin.acls import AclBinding, create_acls, delete_acls, describe_acls
from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import Entry, Filter, Operation, Pattern, PatternType, Permission, ResourceType, title

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers

E = TypeVar("E", bound=enum.IntEnum)


async def list_rules(brokers: Brokers, topic: str) -> dict[str, Any]:
    """The rules that are for a topic, also by a prefix or by ``*``; None if the brokers have no authorizer."""
    try:
        bindings = await describe_acls(brokers, Filter(ResourceType.TOPIC, topic, PatternType.MATCH))
    except BrokerError as error:
        if error.code == ErrorCode.SECURITY_DISABLED:
            return {"rules": None}
        raise error.about(f"the rules for {topic}") from None
    rules = [
        {
            "resource": pattern.name,
            "is_prefix": pattern.pattern_type == PatternType.PREFIXED,
            "principal": entry.principal,
            "host": entry.host,
            "operation": title(Operation(entry.operation)),
            "permission": title(Permission(entry.permission)),
        }
        for pattern, entry in bindings
    ]
    return {"rules": sorted(rules, key=lambda each: (each["permission"] != "Deny", *map(str, each.values())))}


async def add_rule(brokers: Brokers, rule: Mapping[str, Any]) -> None:
    """Add a rule as :func:`list_rules` describes it."""
    (await create_acls(brokers, [_binding(rule, _principal(rule))])).complete("the rule")


async def delete_rule(brokers: Brokers, rule: Mapping[str, Any]) -> None:
    """Delete a rule as :func:`list_rules` describes it."""
    pattern, entry = _binding(rule, _text(rule, "principal"))
    (await delete_acls(brokers, [Filter(*pattern, **entry._asdict())])).complete("the rule")


def _binding(rule: Mapping[str, Any], principal: str) -> AclBinding:
    pattern_type = PatternType.PREFIXED if rule.get("is_prefix") else PatternType.LITERAL
    operation, permission = _member(Operation, rule, "operation"), _member(Permission, rule, "permission")
    return AclBinding(
        Pattern(ResourceType.TOPIC, _text(rule, "resource"), pattern_type),
        Entry(principal, _text(rule, "host"), operation, permission),
    )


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
