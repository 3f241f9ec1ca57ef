"""Ensemble configurations on free ports."""

from __future__ import annotations

from corral.zookeeper.quorum.ensemble import Ensemble, parse_ensemble
from tests.support.interop.peers import free_port


def free_ports(number: int) -> list[int]:
    """So many different ones that no client is given meanwhile: members that are down are called again and again."""
    ports: dict[int, None] = {}
    while len(ports) < number:
        ports[free_port()] = None
    return list(ports)


def ensemble_on_free_ports(number: int, observers: int = 0) -> Ensemble:
    """Voters have the lower ids."""
    voters, number = number, number + observers
    ports = free_ports(2 * number)
    lines = [
        f"server.{n + 1}=127.0.0.1:{ports[2 * n]}:{ports[2 * n + 1]}:{'participant' if n < voters else 'observer'}"
        for n in range(number)
    ]
    return parse_ensemble("\n".join(lines))
