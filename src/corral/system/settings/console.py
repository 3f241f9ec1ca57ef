"""How the console is served: the keys ``console.*`` of zoo.cfg and server.properties."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from corral.system.net.urls import is_loopback
from corral.system.settings.declarations import admit, setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.values import File, Host, Names, Switch, Text, Whole

DEFAULT_PORT: Final = 8090
_PORT_MAX: Final = 65_535


@dataclass(frozen=True, slots=True)
class ConsoleSettings:
    """The keys, and the options of ``corral console``."""

    port: int | None = setting("console.port", Whole(0, _PORT_MAX, decimal_only=True), None)
    """The port of the console, which runs in a process of its own; 0 takes a free one. None: no console."""
    address: str = setting("console.address", Host(), "127.0.0.1")
    """Where to listen; 0.0.0.0 for all addresses."""
    users: Path | None = setting("console.users", File(), None)  # noqa: RUF009 - a declaration
    """The file with the console's users; None: logins are disabled."""
    hosts: frozenset[str] = setting("console.hosts", Names(), frozenset())
    """Further names under which browsers reach the console, such as that of a proxy."""
    hides_contents: bool = setting("console.hideContents", Switch(), default=False)
    """Viewers see names and sizes, but no data of znodes and no messages."""
    certificate: Path | None = setting("console.certificate", File(), None)  # noqa: RUF009 - a declaration
    """In PEM; the console is then served over https."""
    key: Path | None = setting("console.key", File(), None)  # noqa: RUF009 - a declaration
    """The private key of the certificate, in PEM."""
    timeline: str | None = setting("console.timeline", Text("a folder or an address"), None)
    """Where the datasources of ``corral timeline`` are: their folder, or the address of their server."""

    client_configuration: Path | None = setting("console.clientConfiguration", File(), None)  # noqa: RUF009 - a declaration
    """How a console beside a service connects to the coordination service: settings of a Java client."""
    command_config: Path | None = setting("console.commandConfig", File(), None)  # noqa: RUF009 - a declaration
    """How it connects to the brokers: client properties of Kafka's tools."""

    def __post_init__(self) -> None:
        admit(self)
        if (self.certificate is None) != (self.key is None):
            raise ConfigError("a certificate needs its key, and a key its certificate", "console.certificate")

    def check_files(self) -> None:
        """Raise ConfigError if a console is wanted and one of its files cannot be read."""
        if self.port is None:
            return
        files = {
            "console.users": self.users,
            "console.certificate": self.certificate,
            "console.key": self.key,
            "console.clientConfiguration": self.client_configuration,
            "console.commandConfig": self.command_config,
        }
        for key, path in files.items():
            if path is None:
                continue
            try:
                path.open("rb").close()
            except OSError as error:
                raise ConfigError(f"{key}={path} cannot be read: {error.strerror}", key) from None

    @property
    def is_local(self) -> bool:
        """Whether only programs of this machine can connect."""
        return is_loopback(self.address)
