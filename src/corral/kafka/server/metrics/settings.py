"""The HTTP port of a broker."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from corral.system.settings.declarations import admit, setting
from corral.system.settings.values import File, Names, Switch, Text, Whole


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminSettings:
    """Where the broker answers questions about itself. The keys are like those of the coordination service."""

    admin_server_port: int | None = setting("admin.server.port", Whole(0, 65535, decimal_only=True), None)
    """None: the port is closed."""
    admin_server_address: str = setting("admin.server.address", Text("a host name or an IP address"), "127.0.0.1")

    def __post_init__(self) -> None:
        admit(self)

    admin_server_hosts: frozenset[str] = setting("admin.server.hosts", Names(), frozenset())
    """Further host names under which clients reach the port."""
    admin_server_metrics_show_names: bool = setting("admin.server.metrics.show.names", Switch(), default=False)
    """Metrics name topics and groups even though an anonymous Kafka client could not list them."""
    admin_server_metrics_token_file: Path | None = setting("admin.server.metrics.token.file", File(), None)  # noqa: RUF009 - a declaration
    """A scrape that sends the content of this file as its bearer token gets the names of topics and groups."""
