"""The members of an ensemble, as a client reads them in ``/zookeeper/config``."""

from __future__ import annotations

from typing import Final, NamedTuple

from corral.system.net.address import split_address

_ANY: Final = ("0.0.0.0", "::", "")


class ConfiguredMember(NamedTuple):
    """One line, such as ``server.1=host:2888:3888:participant;0.0.0.0:2181``."""

    server_id: int
    host: str
    """Where clients reach it."""
    client_port: int | None
    """None if the port is only in the server's own file."""
    is_participant: bool


def configured_members(configuration: str) -> list[ConfiguredMember]:
    """The members in the text of the znode. A single server has none."""
    members = []
    for line in configuration.splitlines():
        key, _, value = line.partition("=")
        if not key.startswith("server."):
            continue
        peers, *clients = value.split(";")
        host, port = split_address(clients[0]) if clients and clients[0] else ("", None)
        if host in _ANY:
            host = peers.removesuffix(":participant").removesuffix(":observer").split("|")[0].rsplit(":", 2)[0]
        members.append(
            ConfiguredMember(int(key.removeprefix("server.")), host.strip("[]"), port, not peers.endswith(":observer"))
        )
    return members
