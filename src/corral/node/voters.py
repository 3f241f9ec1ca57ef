"""Voters as the ``server.N`` lines of an ensemble. The server id is the node id, and all three ports are the same."""

from __future__ import annotations

from corral.system.net.address import Address, parse_address


def server_line(node_id: int, address: Address, *, votes: bool = True) -> str:
    return f"server.{node_id}={address}:{address.port}:{'participant' if votes else 'observer'};{address}"


def voters_in(configuration: str) -> dict[int, Address]:
    """The voters in the text of ``/zookeeper/config``."""
    lines = (line.removeprefix("server.").partition("=") for line in configuration.splitlines())
    return {int(key): parse_address(text.partition(";")[2]) for key, _, text in lines if ":participant;" in text}
