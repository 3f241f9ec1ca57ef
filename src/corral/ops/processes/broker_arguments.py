"""The arguments of the commands for a broker: a ``server.properties``, options, or both."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.server.config import ConfigError, Reading, read
from corral.kafka.server.config.addresses import parse_protocols
from corral.ops.errors import OpsError, UsageError
from corral.ops.processes.file_kinds import is_server_file
from corral.system.host import Machine
from corral.system.net.address import Address
from corral.system.settings.providers import has_reference
from corral.system.settings.redaction import redact_assignment, redact_value
from corral.system.settings.sources import Entry, Layer, entries_of_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

DATA_DIR: Final = "corral-data"
PORT: Final = 9092
ZOOKEEPER_PORT: Final = 2181
ONE_BROKER: Final = {
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
}
"""Settings of a broker that has the coordination service in its process, and hence is the only one."""


class BrokerArguments(NamedTuple):
    """The arguments and options of a command. Without a file, the broker brings a coordination service with it."""

    properties: Path | None = None
    port: int | None = None
    host: str | None = None
    data_dir: str | None = None
    zookeeper: str | None = None
    zookeeper_port: int | None = None
    overrides: tuple[str, ...] = ()
    console_port: int | None = None
    overrides_from_environment: tuple[str, ...] = ()
    """``KEY=VARIABLE``. Unlike arguments, the environment of a process is hidden from other users."""
    registry_port: int | None = None

    @property
    def data_directory(self) -> Path:
        """Where the data of a broker without a file is."""
        return Path(self.data_dir or DATA_DIR)

    @property
    def own_zookeeper_port(self) -> int:
        """Port of the coordination service beside the broker."""
        return ZOOKEEPER_PORT if self.zookeeper_port is None else self.zookeeper_port

    def with_free_ports(self, report: Callable[[str], None]) -> BrokerArguments:
        """Replace the default ports that another process uses by free ones, and report each."""
        args = self
        if self.port is None and is_port_taken(PORT):
            report(f"Port {PORT} is in use: Kafka clients are taken on another one.")
            args = args._replace(port=0)
        if self.zookeeper_port is None and is_port_taken(ZOOKEEPER_PORT):
            report(f"Port {ZOOKEEPER_PORT} is in use: ZooKeeper clients are taken on another one.")
            args = args._replace(zookeeper_port=0)
        if self.console_port and is_port_taken(self.console_port):
            args = args._replace(console_port=0)
        if self.registry_port and is_port_taken(self.registry_port):
            report(f"Port {self.registry_port} is in use: the schema registry takes another one.")
            args = args._replace(registry_port=0)
        return args

    @property
    def has_own_zookeeper(self) -> bool:
        """Whether a coordination service runs beside the broker, in the same process."""
        keys = {text.partition("=")[0].strip() for text in (*self.overrides, *self.overrides_from_environment)}
        is_named = self.zookeeper is not None or not keys.isdisjoint({"zookeeper.connect", "process.roles"})
        return self.properties is None and not is_named

    def as_arguments(self) -> list[str]:
        """The command line for ``corral broker``."""
        options = (
            ("--port", self.port),
            ("--address", self.host),
            ("--data-dir", self.data_dir),
            ("--zookeeper", self.zookeeper),
            ("--zookeeper-port", self.zookeeper_port),
            ("--console-port", self.console_port),
            ("--registry-port", self.registry_port),
            *(("--override", text) for text in self.overrides),
            *(("--override-env", text) for text in self.overrides_from_environment),
        )
        given = [word for name, value in options if value is not None for word in (name, str(value))]
        return [*given, *([] if self.properties is None else ["--", str(self.properties)])]

    def entries(self, environment: Mapping[str, str] = os.environ) -> list[Entry]:
        """The settings among the options."""
        settings: dict[str, str] = {}
        if self.properties is None:
            settings |= {"broker.id": "0", "log.dirs": str(self.data_directory / "kafka")}
        elif self.data_dir is not None:
            settings["log.dirs"] = self.data_dir
        if self.has_own_zookeeper:
            settings |= {**ONE_BROKER, "zookeeper.connect": f"127.0.0.1:{self.own_zookeeper_port}"}
        if self.zookeeper is not None:
            settings["zookeeper.connect"] = self.zookeeper
        if self.properties is None or self.host is not None or self.port is not None:
            host = self.host or "127.0.0.1"
            port = PORT if self.port is None else self.port
            settings["listeners"] = f"PLAINTEXT://{Address(host, port)}"
        if self.console_port is not None:
            settings["console.port"] = str(self.console_port)
        if self.registry_port is not None:
            settings["registry.port"] = str(self.registry_port)
        entries = [Entry(name, text, "the command line", Layer.ARGUMENT) for name, text in settings.items()]
        for argument in self.overrides_from_environment:
            key, variable = _split_override(argument, "--override-env")
            if variable not in environment:
                # The name is not shown, because the user may have given the secret in its place.
                raise UsageError(f"Invalid value for --override-env: the variable for {key} is not set")
            entries.append(Entry(key, environment[variable].strip(), f"variable {variable}", Layer.ARGUMENT))
        for key, text in map(_split_override, self.overrides):
            entries.append(Entry(key, text, "--override", Layer.ARGUMENT))
        return entries

    def read(self) -> Reading:
        """The configuration. Raises OpsError if it is wrong."""
        try:
            self._check_listeners()
            reading = read(self.properties, self.entries(), os.environ)
        except ConfigError as error:
            path = self.properties
            if path is not None and is_server_file(path):
                raise OpsError(
                    f"{path} is the configuration of a coordination server: corral server {shlex.quote(str(path))}"
                ) from error
            raise OpsError(str(error)) from error
        visible = (
            f"--override {key}: other users of this machine see the value in the list of processes; use --override-env"
            for key, text in map(_split_override, self.overrides)
            if redact_value(key, text) != text and not has_reference(text)
        )
        return reading._replace(warnings=(*reading.warnings, *visible))

    def _check_listeners(self) -> None:
        """``--address`` and ``--port`` replace ``listeners``. Raise ConfigError if that would drop TLS or SASL."""
        if self.properties is None or (self.host is None and self.port is None):
            return
        texts = {entry.name: entry.text for entry in entries_of_file(self.properties)}
        protocols = parse_protocols(texts.get("listener.security.protocol.map", ""))
        for item in texts.get("listeners", "").split(","):
            name = item.partition(":")[0].strip().upper()
            if protocols.get(name, name) in ("SSL", "SASL_PLAINTEXT", "SASL_SSL"):
                raise ConfigError(
                    f"--address and --port would replace the secured listener {name} of {self.properties} by a"
                    " PLAINTEXT one; use --override listeners=… instead"
                )


def _split_override(argument: str, option: str = "--override") -> tuple[str, str]:
    key, equals, text = argument.partition("=")
    if not equals:
        raise UsageError(f"Invalid value for {option}: {redact_assignment(argument)} is not KEY=VALUE")
    return key.strip(), text.strip()


def is_port_taken(port: int, host: str = "127.0.0.1") -> bool:
    """Whether another process listens on a port of this machine."""
    try:
        Machine().bind((host, port), 0).close()
    except OSError:
        return True
    return False
