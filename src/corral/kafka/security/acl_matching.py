"""Which clients an ACL applies to: its principal, and its host or address range (KIP-1276).

Brokers refuse to create an ACL whose principal or host they cannot evaluate, but ZooKeeper may already have one. Such
a field matches every client in a DENY and no client in an ALLOW, so a mistake never grants access.
"""

from __future__ import annotations

import functools
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_network
from typing import Final

from corral.kafka.security.acls import EVERYBODY, EVERYTHING, Entry, Permission

_USER: Final = "User:"
_MAPPED_PREFIX_BITS: Final = 96
"""A dual-stack socket reports IPv4 addresses within ::ffff:0:0/96."""


def applies_to(entry: Entry, principal: str, host: str) -> bool:
    """Whether an ACL applies to a client. ``host`` is the address of the client."""
    is_denial = entry.permission == Permission.DENY
    if entry.principal not in (principal, EVERYBODY) and not (is_denial and not _is_user(entry.principal)):
        return False
    if entry.host in (EVERYTHING, host):
        return True
    network, address = _parse_network(entry.host), _parse_network(host.partition("%")[0])
    if network is None or address is None:
        return is_denial
    return address.network_address in network


def entry_problem(entry: Entry) -> str | None:
    """Why the principal or the host of an ACL cannot be evaluated; None if both can."""
    if ":" not in entry.principal:
        return f"expected a string in format principalType:principalName but got {entry.principal}"
    if not _is_user(entry.principal):
        return f"no client can be the principal {entry.principal!r}: write User:NAME, or User:* for all"
    if entry.host != EVERYTHING and _parse_network(entry.host) is None:
        return f"the host {entry.host!r} is not an IP address, a range such as 10.0.0.0/8 or 2001:db8::/32, or *"
    return None


def _is_user(principal: str) -> bool:
    return principal.startswith(_USER) and principal != _USER


@functools.lru_cache(maxsize=4096)
def _parse_network(text: str) -> IPv4Network | IPv6Network | None:
    """An address or a CIDR range; None for any other text. IPv4-mapped addresses become IPv4."""
    address, slash, prefix_length = text.partition("/")
    # Python also accepts netmasks and zones, which Kafka does not.
    if "%" in text or (slash and not prefix_length.isdecimal()):
        return None
    try:
        network = ip_network(text, strict=False)
        mapped = IPv6Address(address).ipv4_mapped if network.version == 6 else None
        if mapped is not None:
            return IPv4Network((mapped, network.prefixlen - _MAPPED_PREFIX_BITS), strict=False)
    except ValueError:
        return None
    return network
