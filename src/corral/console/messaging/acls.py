"""The brokers' ACLs (KIP-140), as the page lists, adds and deletes them."""

from __future__ import annotations

import enum
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, TypeVar

from corral.console.errors import ConsoleError
from corral.kafka.admin.acls import AclBinding, create_acls, delete_acls, describe_acls
from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import (
    OPERATIONS,
    Entry,
    Filter,
    Operation,
    Pattern,
    PatternType,
    Permission,
    ResourceType,
    title,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers

E = TypeVar("E", bound=enum.IntEnum)


async def list_acls(brokers: Brokers, topic: str | None = None) -> dict[str, Any]:
    """All ACLs, or those that apply to a topic, also by a prefix or ``*``. None if the brokers have no authorizer."""
    wanted = Filter() if topic is None else Filter(ResourceType.TOPIC, topic, PatternType.MATCH)
    try:
        bindings = await describe_acls(brokers, wanted)
    except BrokerError as error:
        if error.code == ErrorCode.SECURITY_DISABLED:
            return {"acls": None}
        raise error.about("the ACLs") from None
    return {
        "acls": sorted(map(_show, bindings), key=lambda acl: (acl["permission"] != "Deny", *map(str, acl.values()))),
        "operations": {title(kind): [*map(title, operations), "All"] for kind, operations in OPERATIONS.items()},
    }


def _show(binding: AclBinding) -> dict[str, Any]:
    pattern, entry = binding
    return {
        "principal": entry.principal,
        "type": _title(ResourceType, pattern.resource_type),
        "resource": pattern.name,
        "is_prefix": pattern.pattern_type == PatternType.PREFIXED,
        "host": entry.host,
        "operation": _title(Operation, entry.operation),
        "permission": _title(Permission, entry.permission),
    }


def _title(kind: type[E], number: int) -> str:
    """A newer broker may have numbers without a name here."""
    return next((title(member) for member in kind if member == number), f"number {number}")


def describe_acl(binding: AclBinding) -> str:
    """One line for the audit log."""
    acl = _show(binding)
    prefix = " prefix" if acl["is_prefix"] else ""
    return "{permission} {principal} from {host} to {operation} {type}{prefix} {resource}".format(**acl, prefix=prefix)


def parse_acl(acl: Mapping[str, Any], *, is_new: bool) -> AclBinding:
    """Read an ACL as :func:`list_acls` describes it; without a type it is for topics. Raises ConsoleError.

    The names of a new one were typed, so they lose outer blanks, and the principal may lack its type.
    """
    principal, resource, host = (_text(acl, name) for name in ("principal", "resource", "host"))
    if is_new:
        principal, resource, host = principal.strip(), resource.strip(), host.strip()
        principal = principal if ":" in principal else f"User:{principal}"
    kind = _member(ResourceType, acl, "type") if "type" in acl else ResourceType.TOPIC
    return AclBinding(
        Pattern(kind, resource, PatternType.PREFIXED if acl.get("is_prefix") else PatternType.LITERAL),
        Entry(principal, host, _member(Operation, acl, "operation"), _member(Permission, acl, "permission")),
    )


async def add_acl(brokers: Brokers, binding: AclBinding) -> None:
    """Add an ACL, and wait until the brokers list it."""
    (await create_acls(brokers, [binding])).complete("the ACL")
    await _wait_until_listed(brokers, binding, is_listed=True)


async def delete_acl(brokers: Brokers, binding: AclBinding) -> None:
    """Delete exactly this ACL. Raises ConsoleError if there is none."""
    (deleted,) = (await delete_acls(brokers, [_filter(binding)])).complete("the ACL").values()
    if not deleted:
        raise ConsoleError("this ACL does not exist any more", HTTPStatus.NOT_FOUND)
    await _wait_until_listed(brokers, binding, is_listed=False)


def _filter(binding: AclBinding) -> Filter:
    return Filter(*binding.pattern, **binding.entry._asdict())


async def _wait_until_listed(brokers: Brokers, binding: AclBinding, *, is_listed: bool) -> None:
    async def is_known() -> bool:
        try:
            return bool(await describe_acls(brokers, _filter(binding))) == is_listed
        except BrokerError:
            # The change is made. It may have taken away the console's own permission to describe ACLs.
            return True

    await brokers.wait_until_known(is_known)


def _text(acl: Mapping[str, Any], name: str) -> str:
    value = acl.get(name)
    if not isinstance(value, str) or not value.strip():
        raise ConsoleError(f"{name} is missing")
    return value


def _member(kind: type[E], acl: Mapping[str, Any], name: str) -> E:
    value = _text(acl, name)
    for member in kind:
        if title(member) == value:
            return member
    raise ConsoleError(f"{name} must be one of {', '.join(map(title, kind))}")
