"""Quotas of users, clients and addresses: how requests name them, and where ``/config`` keeps them."""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from corral.kafka.metadata.znodes import DEFAULT_ENTITY, desanitize, sanitize
from corral.kafka.protocol.errors import ErrorCode, RequestError

USER: Final = "user"
CLIENT: Final = "client-id"
ADDRESS: Final = "ip"

CONNECTION_RATE: Final = "connection_creation_rate"

# Tests of clients compare whole answers, so quotas and the parts of an entity come in the order of Kafka's.
_OF_CLIENTS: Final = {
    "consumer_byte_rate": int,
    "request_percentage": float,
    "producer_byte_rate": int,
    "controller_mutation_rate": float,
}
_OF_ADDRESSES: Final = {CONNECTION_RATE: int}

Entity = Mapping[str, str | None]
"""The name of a user, a client or an address by its type; None stands for the default of all."""


class QuotaChange(NamedTuple):
    """A quota to be set, or with None to be removed."""

    key: str
    value: float | None


def entity_path(parts: Sequence[tuple[str, str | None]]) -> str:
    """The entity whose configuration has the quotas. Raises RequestError."""
    if not parts:
        raise _refused("Invalid empty client quota entity")
    entity: dict[str, str | None] = {}
    for kind, name in parts:
        if kind not in (USER, CLIENT, ADDRESS):
            raise _refused(f"Unhandled client quota entity type: {kind}")
        if kind in entity:
            raise _refused(f"Duplicate {kind} entity in a quota")
        if name == "":
            raise _refused(f"Empty {kind} not supported")
        entity[kind] = name
    names = {kind: DEFAULT_ENTITY if name is None else sanitize(name) for kind, name in entity.items()}
    if ADDRESS in entity:
        if len(entity) > 1:
            raise _refused("Invalid quota entity combination, IP entity should not be used with user/client ID entity.")
        _check_address(entity[ADDRESS])
        return f"ips/{names[ADDRESS]}"
    if USER not in entity:
        return f"clients/{names[CLIENT]}"
    return f"users/{names[USER]}" + (f"/clients/{names[CLIENT]}" if CLIENT in entity else "")


def _check_address(name: str | None) -> None:
    try:
        ipaddress.ip_address(name or "0.0.0.0")
    except ValueError:
        raise _refused(f"{name} is not a valid IP or resolvable host.") from None


def apply_changes(entity: str, config: Mapping[str, str], changes: Sequence[QuotaChange]) -> dict[str, str]:
    """The settings of an entity after changes of its quotas. Raises RequestError."""
    allowed: Mapping[str, type] = _OF_ADDRESSES if entity.startswith("ips/") else _OF_CLIENTS
    changed = dict(config)
    for key, value in changes:
        if key not in allowed:
            raise _refused(f"Invalid configuration key {key}")
        if value is None:
            changed.pop(key, None)
        elif allowed[key] is int:
            if not 1 <= value < math.inf or value != int(value):
                raise _refused(f"Configuration {key} must be a LONG value")
            changed[key] = str(int(value))
        elif not 0 < value < math.inf:
            raise _refused(f"Quota {key} must be greater than 0")
        else:
            changed[key] = str(value)
    return changed


def read_quotas(config: Mapping[str, str]) -> dict[str, float]:
    """The quotas among the settings of an entity, which may have passwords, too."""
    return {key: float(config[key]) for key in (*_OF_CLIENTS, *_OF_ADDRESSES) if key in config}


def parse_entity(path: str) -> dict[str, str | None]:
    """What an entity's path in ``/config`` names."""
    kinds = {"users": USER, "clients": CLIENT, "ips": ADDRESS}
    words = path.split("/")
    names = [None if name == DEFAULT_ENTITY else desanitize(name) for name in words[1::2]]
    return dict(sorted((kinds[kind], name) for kind, name in zip(words[::2], names, strict=True)))


class Match(NamedTuple):
    """Which names of one type a client asks for."""

    kind: int
    """0: one name, 1: the default, 2: any."""
    name: str | None


def check_filter(parts: Sequence[tuple[str, Match]]) -> dict[str, Match]:
    """A filter by type. Raises RequestError."""
    found: dict[str, Match] = {}
    for kind, match in parts:
        if kind in found:
            raise _refused(f"Duplicate {kind} filter component entity type")
        if kind not in (USER, CLIENT, ADDRESS):
            raise RequestError(ErrorCode.UNSUPPORTED_VERSION, f"Custom entity type '{kind}' not supported")
        if match.kind not in range(3):
            raise _refused(f"Unexpected match type: {match.kind}")
        found[kind] = match
    if ADDRESS in found and len(found) > 1:
        raise _refused(
            "Invalid entity filter component combination, IP filter component should not be used with "
            "user or clientId filter component."
        )
    return found


def is_wanted(entity: Entity, wanted: Mapping[str, Match], *, is_strict: bool) -> bool:
    """Whether an entity passes a filter. A strict one leaves out what has more parts than the filter."""
    if is_strict and wanted and entity.keys() != wanted.keys():
        return False
    for kind, match in wanted.items():
        if kind not in entity:
            return False
        if match.kind != 2 and entity[kind] != (match.name if match.kind == 0 else None):
            return False
    return True


def _refused(message: str) -> RequestError:
    return RequestError(ErrorCode.INVALID_REQUEST, message)
