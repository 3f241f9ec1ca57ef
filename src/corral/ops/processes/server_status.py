"""Ask a server for its status: its mode, last zxid and number of clients."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.ops.processes.diagnosis import Trouble
from corral.ops.processes.four_letter_words import ask

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.system.tls.contexts import TlsSettings

__all__ = ["PROBE_S", "ServerStatus", "ask_status", "parse_status", "place_of"]

PROBE_S: Final = 2.0
"""How long to wait for an answer."""
READ_ONLY: Final = "read-only"
"""The mode of a member without a leader that serves clients that only read."""


class ServerStatus(NamedTuple):
    """The status of a server. Fields that it did not report are None."""

    address: str
    """``host:port`` for clients on the same machine."""
    is_running: bool = False
    """Whether something answers there."""
    mode: str | None = None
    """standalone, leader, follower, observer, read-only, or broker; None if it serves no clients."""
    zxid: str | None = None
    """The last transaction that it has applied, in hexadecimal."""
    clients: int | None = None
    """The number of connected clients, without the one that asks."""
    kind: str = "server"
    """server, or broker."""
    broker_id: int | None = None
    trouble: Trouble | None = None
    """What its machine shows to be wrong."""

    @property
    def serves(self) -> bool:
        """Whether it serves reads and writes."""
        return self.mode not in (None, READ_ONLY)

    def to_json(self) -> dict[str, Any]:
        """The object that ``corral status --json`` prints."""
        found = {
            "address": self.address,
            "running": self.is_running,
            "mode": self.mode,
            "zxid": self.zxid,
            "clients": self.clients,
            "kind": self.kind,
        }
        if self.kind != "server":
            found["broker_id"] = self.broker_id
        if self.trouble is not None:
            found["trouble"] = self.trouble._asdict()
        return found

    @classmethod
    def from_json(cls, printed: Mapping[str, Any]) -> ServerStatus:
        """Read what :meth:`to_json` made. Raises KeyError."""
        return cls(
            printed["address"],
            printed["running"],
            printed["mode"],
            printed["zxid"],
            printed["clients"],
            printed.get("kind", "server"),
            printed.get("broker_id"),
            Trouble.from_json(printed.get("trouble")),
        )


def place_of(host: str, port: int) -> str:
    """``host:port``, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def ask_status(host: str, port: int, timeout_s: float = PROBE_S, tls: TlsSettings | None = None) -> ServerStatus:
    """Ask a server. ``tls`` has its own settings if it needs TLS."""
    address = place_of(host, port)
    try:
        answer = ask(host, port, "srvr", timeout_s, tls)
    except OSError:
        return ServerStatus(address)
    return parse_status(answer, address)


def parse_status(answer: str, address: str) -> ServerStatus:
    """Read an answer to the admin command ``srvr``."""
    fields = dict(line.split(": ", 1) for line in answer.splitlines() if ": " in line)
    connections = fields.get("Connections", "")
    clients = int(connections) - 1 if connections.isdecimal() else None
    return ServerStatus(address, bool(answer), fields.get("Mode"), fields.get("Zxid"), clients)
