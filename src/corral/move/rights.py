"""Copies the access rights to topics and groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.move.endpoints import TIMEOUT_S

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from confluent_kafka.admin import AclBinding

    from corral.move.endpoints import Endpoint

__all__ = ["copy_rights", "read_rights"]


def read_rights(
    source: Endpoint, topics: Collection[str], groups: Callable[[], Collection[str]]
) -> list[AclBinding] | None:
    """The rules for these topics and groups, and those for names that begin alike. None: the cluster has no rules.

    ``groups`` is only called if the cluster has rules.
    """
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import (
        AclBindingFilter,
        AclOperation,
        AclPermissionType,
        ResourcePatternType,
        ResourceType,
    )

    anything: Any = None  # the library declares texts only
    everything = AclBindingFilter(
        *(ResourceType.ANY, anything, ResourcePatternType.ANY, anything, anything),
        *(AclOperation.ANY, AclPermissionType.ANY),
    )
    try:
        rules = source.admin.describe_acls(everything, request_timeout=TIMEOUT_S).result()
    except KafkaException as error:
        if error.args[0].code() == KafkaError.SECURITY_DISABLED:
            return None
        raise
    names = {ResourceType.TOPIC: topics, ResourceType.GROUP: groups()}

    def concerns(rule: AclBinding) -> bool:
        if rule.restype not in names or rule.name == "*":
            return rule.restype in names
        if rule.resource_pattern_type is ResourcePatternType.PREFIXED:
            return any(name.startswith(rule.name) for name in names[rule.restype])
        return rule.name in names[rule.restype]

    return [rule for rule in rules if concerns(rule)]


def copy_rights(target: Endpoint, rules: list[AclBinding]) -> None:
    """Add rules to the target; those that it has stay one. Raises KafkaException."""
    if rules:
        for future in target.admin.create_acls(rules, request_timeout=TIMEOUT_S).values():
            future.result()
