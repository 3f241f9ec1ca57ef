"""The settings of a broker in a container: from a file, from variables, and derived from both."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from corral.ops.container.variables import kafka_variables
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.system.settings.sources import entries_of_file

if TYPE_CHECKING:
    from pathlib import Path


class BrokerSettings:
    """Variables win over the file. Their values never become arguments, because every user can see those."""

    def __init__(self, environment: dict[str, str], file: Path | None) -> None:
        """Derived secrets are added to ``environment``. Raises OpsError, ConfigError."""
        self.environment = environment
        self.file = file
        self.variables = kafka_variables(environment)
        """The names of the variables by their keys."""
        self._written = {} if file is None else {entry.name: entry.text for entry in entries_of_file(file)}
        self._derived: dict[str, str] = {}

    def __contains__(self, key: str) -> bool:
        return key in self.variables or key in self._written or key in self._derived

    def get(self, key: str) -> str:
        """The value; empty if the key is not set."""
        if key in self.variables:
            return self.environment[self.variables[key]].strip()
        return self._derived.get(key, self._written.get(key, ""))

    def items(self, key: str) -> list[str]:
        """The items of a list with commas."""
        return [item.strip() for item in self.get(key).split(",") if item.strip()]

    def take(self, name: str) -> str:
        """The value of a variable that is not a setting of the broker; empty if it is not set."""
        self.variables = {key: other for key, other in self.variables.items() if other != name}
        return self.environment.get(name, "")

    def set_default(self, key: str, value: str) -> None:
        """Give a key a value unless it has one."""
        if key not in self:
            self._derived[key] = value

    def set_secret(self, key: str, value: str) -> None:
        """As :meth:`set_default`, through a new variable."""
        if key not in self:
            self.variables[key] = name = "DERIVED_" + re.sub(r"\W", "_", key).upper()
            self.environment[name] = value

    def arguments(self) -> BrokerArguments:
        """The arguments of ``corral broker``."""
        return BrokerArguments(
            self.file,
            overrides=tuple(f"{key}={value}" for key, value in sorted(self._derived.items())),
            overrides_from_environment=tuple(f"{key}={name}" for key, name in sorted(self.variables.items())),
        )
