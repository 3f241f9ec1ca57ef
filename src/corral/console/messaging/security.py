"""SCRAM users (KIP-554) and client quotas (KIP-546)."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError
from corral.kafka.admin.quotas import alter_quotas, describe_quotas
from corral.kafka.admin.users import delete_password, describe_users, set_password

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.quotas import QuotaEntity

_MECHANISMS: Final = ("SCRAM-SHA-512", "SCRAM-SHA-256")
_ITERATIONS: Final = 8192
_ENTITY_TYPES: Final = ("user", "client-id", "ip")


async def list_users(brokers: Brokers) -> dict[str, Any]:
    """All users with the iterations of each mechanism. Brokers never return a password or its hash."""
    users = (await describe_users(brokers)).complete("user {}")
    return {"users": [{"name": name, "credentials": users[name]} for name in sorted(users)], "mechanisms": _MECHANISMS}


async def _mechanisms_of(brokers: Brokers, name: str) -> dict[str, int]:
    return (await describe_users(brokers)).split()[0].get(name, {})


async def save_user(brokers: Brokers, name: object, mechanism: object, password: object) -> None:
    """Create a user, or replace its password for one mechanism."""
    if not isinstance(name, str) or not name or not isinstance(password, str) or not password:
        raise ConsoleError("a user needs a name and a password")
    if not isinstance(mechanism, str) or mechanism not in _MECHANISMS:
        raise ConsoleError(f"the mechanism must be {' or '.join(_MECHANISMS)}")
    await set_password(brokers, name, mechanism, password, _ITERATIONS)

    async def is_known() -> bool:
        return mechanism in await _mechanisms_of(brokers, name)

    await brokers.wait_until_known(is_known)


async def delete_user(brokers: Brokers, name: str) -> None:
    """Delete all credentials of a user."""
    mechanisms = await _mechanisms_of(brokers, name)
    if not mechanisms:
        raise ConsoleError(f"there is no SCRAM user {name}", 404)
    for mechanism in mechanisms:
        await delete_password(brokers, name, mechanism)

    async def is_known() -> bool:
        return not await _mechanisms_of(brokers, name)

    await brokers.wait_until_known(is_known)


async def list_quotas(brokers: Brokers) -> dict[str, Any]:
    """All quotas. In an entity, null stands for the default of its type."""
    quotas = sorted((await describe_quotas(brokers)).items(), key=lambda item: str(item[0]))
    return {"quotas": [{"entity": dict(entity), "limits": limits} for entity, limits in quotas if limits]}


async def change_quotas(brokers: Brokers, entity: Mapping[str, Any], limits: Mapping[str, Any]) -> None:
    """Set the limits of an entity as :func:`list_quotas` describes it, and remove those that are None."""
    if not entity or not all(
        kind in _ENTITY_TYPES and (name is None or (isinstance(name, str) and name)) for kind, name in entity.items()
    ):
        raise ConsoleError("a quota is for a user, a client-id, both, or an ip; each needs a name or is the default")
    if not limits:
        raise ConsoleError("give at least one limit")
    for name, value in limits.items():
        if value is not None and (type(value) not in (int, float) or not 0 < value < math.inf):
            raise ConsoleError(f"{name} must be a number above 0")
    key: QuotaEntity = tuple(sorted(entity.items()))
    (await alter_quotas(brokers, {key: limits})).complete("the quota")

    async def is_known() -> bool:
        stored = (await describe_quotas(brokers)).get(key, {})
        return all(stored.get(name) == value for name, value in limits.items())

    await brokers.wait_until_known(is_known)
