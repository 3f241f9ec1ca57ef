"""The settings of a schema registry, from the variables of the images of Confluent and Bitnami."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from corral.ops.container.variables import ADMIN_PORT, is_service_link, key_of
from corral.system.settings.declarations import declarations
from corral.system.settings.errors import ConfigError
from corral.system.settings.registry import RegistrySettings
from corral.system.settings.sources import Entry, Layer

if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping

_PREFIX: Final = "SCHEMA_REGISTRY_"
_NOT_SETTINGS: Final = re.compile(r"URL|HOME|VERSION|(\w+_)?OPTS|(TOOLS_)?LOG4J_\w+|JMX_\w+|CUB_\w+")
"""These are for clients, for Java, or for the scripts of other images."""
_OF_CLIENTS: Final = re.compile(
    r"HOST|PORT|URLS|ENDPOINT|USER(NAME)?|PASSWORD|API_(KEY|SECRET)|(BASIC_AUTH|SSL_TRUSTSTORE)_\w+"
)
"""Applications get these from a file that containers share. They alone must not open the registry to the network."""
_BITNAMI: Final = {
    "kafka.brokers": "kafkastore.bootstrap.servers",
    "avro.compatibily.level": "schema.compatibility.level",
    "client.authentication": "ssl.client.authentication",
}
_KEYS: Final = _BITNAMI | {each.key.lower(): each.key for _, each in declarations(RegistrySettings)}


def registry_variables(environment: Mapping[str, str]) -> list[str]:
    """The names of the variables that are settings of a registry."""
    return [
        name
        for name, value in sorted(environment.items())
        if name.startswith(_PREFIX)
        and not _NOT_SETTINGS.fullmatch(name.removeprefix(_PREFIX))
        and not is_service_link(name, value)
    ]


def registry_entries(environment: Mapping[str, str]) -> list[Entry]:
    """The variables as lines of ``schema-registry.properties``. Raises ConfigError."""
    entries: dict[str, Entry] = {}
    for name in registry_variables(environment):
        key = key_of(name.removeprefix(_PREFIX))
        entry = Entry(_KEYS.get(key, key), environment[name].strip(), f"variable {name}", Layer.ARGUMENT)
        if entry.name.startswith("kafka.") and entry.text:
            # Bitnami's other variables of this kind are for TLS and SASL.
            raise ConfigError(f"{name} is not followed; use {_PREFIX}KAFKASTORE_SSL_… and {_PREFIX}KAFKASTORE_SASL_…")
        if (other := entries.setdefault(entry.name, entry)).text != entry.text:
            raise ConfigError(f"{other.place} and {entry.place} give {entry.name} different values; remove one")
    return list(entries.values())


def registry_arguments(environment: MutableMapping[str, str]) -> list[str]:
    """The options of ``corral registry`` in a container. Gives Java's flags, which may name a JAAS file, to Corral."""
    if all(_OF_CLIENTS.fullmatch(name.removeprefix(_PREFIX)) for name in registry_variables(environment)):
        return []
    flags = (environment.get(name, "") for name in ("KAFKA_OPTS", f"{_PREFIX}OPTS"))
    environment["KAFKA_OPTS"] = " ".join(flags).strip()
    return ["--from-environment", f"--probe-port={ADMIN_PORT}"]
