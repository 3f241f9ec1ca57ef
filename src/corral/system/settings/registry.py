"""How the schema registry is served: the keys ``registry.*`` of server.properties."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from corral.system.settings.declarations import admit, setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.values import File, Host, Names, Switch, Whole

DEFAULT_TOPIC: Final = "_schemas"
DEFAULT_PORT: Final = 8081


@dataclass(frozen=True, slots=True)
class RegistrySettings:
    """The keys, and the options of ``corral registry``."""

    port: int | None = setting("registry.port", Whole(0, 65_535, decimal_only=True), None)
    """The port of the schema registry, which runs in a process of its own; 0 takes a free one. None: no registry."""
    address: str = setting("registry.address", Host(), "127.0.0.1")
    """Where to listen; 0.0.0.0 for all addresses."""
    users: Path | None = setting("registry.users", File(), None)  # noqa: RUF009 - a declaration
    """A file of users, as for the console; None: no authentication."""
    allows_anonymous: bool = setting("registry.allowAnonymous", Switch(), default=False)
    """Clients without a login are wanted, so the registry and ``corral doctor`` do not warn of them."""
    hosts: frozenset[str] = setting("registry.hosts", Names(), frozenset())
    """Further names under which clients reach the registry, such as that of a proxy."""
    certificate: Path | None = setting("registry.certificate", File(), None)  # noqa: RUF009 - a declaration
    """In PEM; the registry is then served over https."""
    key: Path | None = setting("registry.key", File(), None)  # noqa: RUF009 - a declaration
    """The private key of the certificate, in PEM."""
    command_config: Path | None = setting("registry.commandConfig", File(), None)  # noqa: RUF009 - a declaration
    """How the registry connects to the brokers: client properties of Kafka's tools."""

    def __post_init__(self) -> None:
        admit(self)
        if (self.certificate is None) != (self.key is None):
            raise ConfigError("a certificate needs its key, and a key its certificate", "registry.certificate")
