"""Parses and formats ``host:port``."""

from __future__ import annotations

import re
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

_LIKE_A_PORT: Final = re.compile(r"[1-9]\d{3}", re.ASCII)
"""The last group of an IPv6 address that was probably meant as a port, such as 2181."""


class Address(NamedTuple):
    """A host name or an IP address (without brackets), and a port. ``str`` gives ``host:port``."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{bracketed(self.host)}:{self.port}"


def bracketed(host: str) -> str:
    """A host as it is written before a port: an IPv6 address is in brackets."""
    return f"[{host}]" if ":" in host else host


def parse_address(text: str, default_port: int | None = None) -> Address:
    """Parse ``host:port`` or ``[IPv6 address]:port``. The port is optional if there is a default. Raises ValueError."""
    text = text.strip()
    host, colon, port = text.rpartition(":")
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        colon, port = rest[:1], rest[1:]
        if not bracket or not host or colon not in ("", ":"):
            raise ValueError(f"{text!r} does not have the form [IPv6 address]:port")
    elif ":" in host:
        _check_bare_ipv6(text)
        host, colon = text, ""
    elif not colon:
        host = text
    if any(char.isspace() or not char.isprintable() for char in host):
        raise ValueError(f"{host!r} is not a host name")
    if host and not colon and default_port is not None:
        return Address(host, default_port)
    if not (host and colon and port):
        raise ValueError(f"{text!r} does not have the form host:port")
    if not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        raise ValueError(f"the port {port!r} of {text!r} is not a number from 1 to 65535")
    return Address(host, int(port))


def split_address(text: str) -> Address:
    """Split a ``host:port`` that a server has published. Raises ValueError if the port is not an integer.

    Unlike :func:`parse_address`, this accepts what ZooKeeper and Kafka write: no host, or IPv6 without brackets.
    """
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port))


def parse_bootstrap_servers(text: str, default_port: int = 9092) -> list[Address]:
    """Parse ``host:port,host:port``. Kafka's clients ignore a prefix such as ``SSL://``. Raises ValueError."""
    items = [item.rpartition("://")[2] for item in text.split(",") if item.strip()]
    if not items:
        raise ValueError(f"{text!r} names no broker: write host:port,host:port")
    return [parse_address(item, default_port) for item in items]


def is_ip_address(host: str) -> bool:
    """Whether a host is an IP address, and not a name."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _check_bare_ipv6(text: str) -> None:
    """Raise ValueError unless ``text`` is an IPv6 address that certainly has no port at its end."""
    address, _, last = text.rpartition(":")
    if not _is_ipv6(text) and not _is_ipv6(address):
        raise ValueError(f"{text!r} does not have the form host:port")
    if _is_ipv6(address) and (not _is_ipv6(text) or _LIKE_A_PORT.fullmatch(last)):
        raise ValueError(f"{text!r} needs brackets: [{address}]:{last} with a port, [{text}] without one")


def _is_ipv6(text: str) -> bool:
    try:
        IPv6Address(text)
    except ValueError:
        return False
    return True
