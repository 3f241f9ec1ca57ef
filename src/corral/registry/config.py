"""The configuration of a registry, and Confluent's ``schema-registry.properties``."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.client.properties import ClientProperties, read_client_properties
from corral.registry.policies import LEVELS
from corral.system.http.anonymous import Access
from corral.system.settings.declarations import declarations
from corral.system.settings.errors import ConfigError
from corral.system.settings.misspellings import closest_key, printable_key
from corral.system.settings.providers import resolve_entries
from corral.system.settings.registry import DEFAULT_PORT, DEFAULT_TOPIC, RegistrySettings
from corral.system.settings.sources import entries_of_file, wrong_value
from corral.system.tls.contexts import PROTOCOLS, TlsSettings
from corral.system.tls.key_stores import StoreFile

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.system.settings.sources import Entry

OPEN_REMEDY: Final = (
    "name a file of users with registry.users or --users;"
    " if anonymous clients are wanted, set registry.allowAnonymous=true or use --allow-anonymous"
)
_STORE: Final = "kafkastore."
_TIMEOUT_S: Final = 30.0
_NUMBER: Final = ("[1-9][0-9]{0,8}", "a positive integer")
_SWITCH: Final = ("true|false", "true or false")
_LISTENER: Final = r"(https?)://\[?([^\s,/\[\]]*)\]?:([0-9]{1,5})/?"
_GUARDS: Final = re.compile(
    r"(authentication|ssl|registry|oauthbearer|listener|confluent\.schema\.registry|confluent\.metadata)\..+"
    r"|.*(extension\.class(es)?|initializor\.classes)|schema\.(providers|validate\.fields)"
)
"""Ignoring one of these would let in more clients or schemas than the file allows, or serve wrong data."""
_EXTENSION_KEYS: Final = ("resource.extension.class", "schema.registry.resource.extension.class")
_KEYS_EXTENSION: Final = "io.confluent.dekregistry.DekRegistryResourceExtension"
_RULES_EXTENSION: Final = "io.confluent.kafka.schemaregistry.rulehandler.RuleSetResourceExtension"
"""It lets clients add rules. Without it, they are refused."""
_KEYS_TOPIC: Final = "_dek_registry_keys"
_TOPIC: Final = (r"[a-z0-9._-]{1,249}", "the name of a topic")


@dataclass(frozen=True, slots=True)
class RegistryConfig:
    """All that an instance needs."""

    kafka: ClientProperties
    http: RegistrySettings = field(default_factory=RegistrySettings)
    tls: TlsSettings | None = None
    """From Java's key stores, in place of the PEM files of ``http``."""
    topic: str = DEFAULT_TOPIC
    replication_factor: int = 3
    timeout_s: float = _TIMEOUT_S
    """How long a request waits for the brokers."""
    compatibility: str = "BACKWARD"
    has_mutable_modes: bool = True
    may_write: bool = True
    group_id: str = "schema-registry"
    encoder_setting: str | None = None
    """Names the setting that asks to decrypt metadata, with its place."""
    keys_setting: str | None = None
    """Names the setting that asks to serve the encryption keys in ``keys_topic``, with its place."""
    keys_topic: str = _KEYS_TOPIC
    probe_port: int | None = None
    """A further port, which serves only the probes and the metrics, and without TLS."""
    warnings: tuple[str, ...] = ()

    @property
    def access(self) -> Access:
        """Raises ConfigError."""
        needs_certificates = self.tls is not None and self.tls.client_certificates == "need"
        return Access(
            self.kafka.has_credentials, self.http.users is not None or needs_certificates, self.http.allows_anonymous
        )


def read_config(
    path: Path | None, servers: str | None, options: Mapping[str, Any], variables: Sequence[Entry] = ()
) -> RegistryConfig:
    """Read the configuration. Raises ConfigError.

    ``variables`` win over the file. ``servers`` and ``options``, which are fields of RegistrySettings, win over both.
    """
    config, refusals = inspect_config(path, servers, options, variables)
    if refusals:
        raise ConfigError("\n".join(map(str, refusals)), *(key for error in refusals for key in error.keys))
    return config


def inspect_config(
    path: Path | None, servers: str | None, options: Mapping[str, Any], variables: Sequence[Entry] = ()
) -> tuple[RegistryConfig, list[ConfigError]]:
    """As :func:`read_config`, but return an error for each key that must not be ignored."""
    file = _File(path, variables)
    is_https, listener = file.listener()
    http = RegistrySettings(**{**listener, **file.own_settings(), **options})
    if http.users is not None:
        # The file of users takes the place of Java's login module.
        file.take("authentication.method", "", "BASIC|NONE", "BASIC")
        file.take("authentication.realm")
        file.take("authentication.roles")
    levels = "|".join(LEVELS), f"one of {', '.join(LEVELS)}"
    level = file.take("schema.compatibility.level", file.take("avro.compatibility.level", "BACKWARD", *levels), *levels)
    eligibility = file.take("leader.eligibility", file.take("master.eligibility", "true", *_SWITCH), *_SWITCH)
    config = RegistryConfig(
        file.kafka(servers, http.command_config),
        http,
        file.tls() if is_https and http.certificate is None else None,
        topic=file.take("kafkastore.topic", DEFAULT_TOPIC, *_TOPIC),
        replication_factor=int(file.take("kafkastore.topic.replication.factor", "3", *_NUMBER)),
        timeout_s=int(file.take("kafkastore.timeout.ms", "0", *_NUMBER)) / 1000 or _TIMEOUT_S,
        compatibility=level.upper(),
        has_mutable_modes=file.take("mode.mutability", "true", *_SWITCH).lower() == "true",
        may_write=eligibility.lower() == "true",
        group_id=file.take("schema.registry.group.id", "schema-registry"),
        encoder_setting=file.name_first(("metadata.encoder.secret", "metadata.encoder.old.secret")),
        keys_setting=file.extensions(),
        keys_topic=file.take("dek.registry.topic", _KEYS_TOPIC, *_TOPIC),
    )
    warnings, refusals = file.judge_rest()
    return replace(config, warnings=(*config.kafka.warnings, *warnings)), refusals


class _File:
    """Reading a key removes it, so what is left has no effect."""

    def __init__(self, path: Path | None, variables: Sequence[Entry]) -> None:
        self._source = path or ("the variables" if variables else None)
        self._entries = {entry.name: entry for entry in (*(entries_of_file(path) if path else ()), *variables)}
        self._unread = resolve_entries(self._entries)

    def take(self, key: str, default: str = "", pattern: str = "(?s).*", accepts: str = "") -> str:
        text = self._unread.pop(key, "")
        if text and not re.fullmatch(pattern, text, re.IGNORECASE):
            raise wrong_value(self._entries[key], accepts)
        return text or default

    def name_first(self, keys: Iterable[str]) -> str | None:
        """Name the first of some keys that has a value, with its place."""
        return next((f"{self._entries[key].place}: {key}" for key in keys if self._unread.get(key)), None)

    def extensions(self) -> str | None:
        """Take the extensions of Confluent's stock file. Name the setting if it has the one for encryption keys."""
        setting = None
        for key in _EXTENSION_KEYS:
            classes = set(self._unread.get(key, "").replace(",", " ").split())
            if classes <= {_KEYS_EXTENSION, _RULES_EXTENSION}:
                setting = self.name_first([key]) if _KEYS_EXTENSION in classes else setting
                self.take(key)
        return setting

    def listener(self) -> tuple[bool, dict[str, Any]]:
        # Confluent's registry listens on all addresses unless its file says otherwise.
        port = self.take("port", str(DEFAULT_PORT), "[0-9]{1,5}", "a port")
        default = f"http://{'' if self._source else '127.0.0.1'}:{port}"
        text = self.take("listeners", default, _LISTENER, "one listener, such as http://0.0.0.0:8081")
        ((scheme, host, port),) = re.findall(_LISTENER, text.lower())
        return scheme == "https", {"address": host or "0.0.0.0", "port": int(port)}

    def own_settings(self) -> dict[str, Any]:
        values = {}
        for each, declaration in declarations(RegistrySettings):
            if declaration.key in self._unread:
                try:
                    values[each.name] = declaration.value.parse(self.take(declaration.key))
                except ValueError:
                    raise wrong_value(self._entries[declaration.key], declaration.value.accepts) from None
        return values

    def kafka(self, servers: str | None, command_config: Path | None) -> ClientProperties:
        keys = [key for key in self._unread if re.match(r"kafkastore\.(ssl|sasl|security)\.", key)]
        settings = {key.removeprefix(_STORE): self.take(key) for key in keys}
        listed = self.take("kafkastore.bootstrap.servers")
        endpoints = [item.strip().rpartition("://") for item in (servers or listed).split(",") if item.strip()]
        properties = read_client_properties(command_config, settings)
        protocol = properties.security_protocol
        usable = ",".join(address for scheme, _, address in endpoints if scheme.upper() in ("", protocol))
        if endpoints and not usable:
            raise ConfigError(f"no bootstrap server has the protocol {protocol}; see kafkastore.security.protocol")
        usable = usable or properties.bootstrap_servers
        if self._source and not usable:
            raise ConfigError(f"{self._source}: kafkastore.bootstrap.servers is missing")
        return replace(properties, bootstrap_servers=usable or "127.0.0.1:9092")

    def tls(self) -> TlsSettings:
        key_store = self._store("ssl.keystore")
        if key_store is None:
            raise ConfigError(f"{self._source}: an https listener needs ssl.keystore.location")
        modes = {"none": "none", "requested": "want", "required": "need"}
        former = "required" if self.take("ssl.client.auth", "", *_SWITCH).lower() == "true" else "none"
        mode = self.take("ssl.client.authentication", former, "|".join(modes), "NONE, REQUESTED or REQUIRED")
        return TlsSettings(
            key_store=replace(key_store, key_password=self.take("ssl.key.password") or None),
            trust_store=self._store("ssl.truststore"),
            client_certificates=modes[mode.lower()],
            protocols=tuple(self.take("ssl.enabled.protocols").replace(",", " ").split() or PROTOCOLS),
            ciphers=tuple(self.take("ssl.cipher.suites").replace(",", " ").split()),
            protocols_setting="ssl.enabled.protocols",
            ciphers_setting="ssl.cipher.suites",
        )

    def _store(self, prefix: str) -> StoreFile | None:
        location, kind, password = (self.take(f"{prefix}.{part}") for part in ("location", "type", "password"))
        return (
            StoreFile(setting=f"{prefix}.location", path=Path(location), type=kind or None, password=password)
            if location
            else None
        )

    def judge_rest(self) -> tuple[list[str], list[ConfigError]]:
        """A warning or an error for each key that was not read."""
        warnings, refusals = [], []
        for key, text in self._unread.items():
            name = f"{self._entries[key].place}: {printable_key(key)}"
            meant = closest_key(key, ("authentication.method", "registry.users", "listeners", "kafkastore.topic"), 0.9)
            if _GUARDS.fullmatch(key) and text.lower() not in ("", "none", "false"):
                remedy = "name a file of users with --users" if key.startswith("authentication.") else "remove it"
                refusals.append(ConfigError(f"{name} would have no effect, which is not safe; {remedy}", key))
            elif meant not in (None, key):
                refusals.append(ConfigError(f"{name} is not known; did you mean {meant}?", key))
            else:
                warnings.append(f"{name} is ignored")
        return warnings, refusals
