"""The one reader of client properties: the file of Kafka's own tools, or one with librdkafka's names.

A security setting takes effect or is refused. Where both names of a setting are given, librdkafka's wins.
"""

from __future__ import annotations

import contextlib
import os
import re
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Final

from corral.kafka.client.authentication import BEARER, make_authenticator
from corral.kafka.client.sasl_properties import TOKEN_URL, read_sasl
from corral.kafka.client.tls_properties import ClientContexts, read_tls
from corral.kafka.client.token_grants import MACHINE_KEYS
from corral.system.host import Machine
from corral.system.settings.errors import ConfigError
from corral.system.settings.misspellings import printable_key
from corral.system.settings.providers import read_resolved, refuse_placeholder

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from corral.kafka.client.authentication import SaslSettings
    from corral.kafka.client.connection import Authenticator
    from corral.kafka.client.tls_properties import ClientTls

PLAINTEXT: Final = "PLAINTEXT"
_PROTOCOLS: Final = (PLAINTEXT, "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_TLS_KEY: Final = re.compile(r"(enable\.)?ssl\..+")
_SASL_KEY: Final = re.compile(r"(enable\.)?sasl\..+|https\.ca\..+")
_JAVA_INTERNALS: Final = re.compile(
    r"ssl\.((key|trust)manager\.algorithm|provider|secure\.random\.implementation|client\.auth)"
    r"|sasl\.login\.(callback\.handler\.class|(refresh|retry|connect|read)\..+)"
    r"|sasl\.kerberos\.(kinit\.cmd|min\.time\.before\.relogin|ticket\.renew\..+)"
    r"|sasl\.oauthbearer\.(scope|sub)\.claim\.name"
)
"""These tune Java's implementation or are for servers. They decide neither who the client is nor whom it trusts."""
_BEARER_KEY: Final = re.compile(r"(enable\.)?sasl\.oauthbearer\..+|https\.ca\..+")
_BROKER_KEY: Final = re.compile(
    r"security\.inter\.broker\.protocol|ssl\.principal\.mapping\.rules"
    r"|sasl\.(enabled\.mechanisms|mechanism\.(inter\.broker|controller)\.protocol|server\..+)"
    r"|sasl\.kerberos\.principal\.to\.local\.rules|sasl\.oauthbearer\.(jwks\..+|expected\..+|clock\.skew\.seconds)"
)
"""Some users have one file for brokers and tools."""
_OPENSSL_KEY: Final = re.compile(
    r"ssl\.((curves|sigalgs)\.list|providers|engine\.(id|location)|ca\.certificate\.stores)"
)
"""librdkafka follows these. Python's ssl module has no way to."""
LIBRARY_KEYS: Final = frozenset({"plugin.library.paths", "ssl.providers", "ssl.engine.id", "ssl.engine.location"})
"""With these librdkafka loads a shared library into this process."""
_ALIASES: Final = ({"bootstrap.servers", "metadata.broker.list"}, {"sasl.mechanism", "sasl.mechanisms"})
_UTF_8_KEY: Final = re.compile(r"sasl\.(username|password)|ssl\.(ca|certificate|key|crl)\.location")
"""Only librdkafka has these names, and its files are in UTF-8. Java reads ISO 8859-1."""


@dataclass(frozen=True, kw_only=True)
class ClientProperties:
    """How to reach a cluster. ``dataclasses.replace`` gives it other bootstrap servers."""

    bootstrap_servers: str = ""
    client_id: str | None = None
    request_timeout_s: float | None = None
    security_protocol: str = PLAINTEXT
    tls_settings: ClientTls | None = None
    sasl_settings: SaslSettings | None = None
    tuning: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Other settings, which only librdkafka gets."""
    warnings: tuple[str, ...] = ()
    """One for each setting that has no effect. The caller shows them."""

    @cached_property
    def tls(self) -> ClientContexts | None:
        """The TLS contexts for connections. Raises ConfigError."""
        return None if self.tls_settings is None else ClientContexts(self.tls_settings)

    @cached_property
    def authenticator(self) -> Authenticator | None:
        """The SASL authenticator for connections. Raises ConfigError."""
        return None if self.sasl_settings is None else make_authenticator(self.sasl_settings, Machine())

    @property
    def has_credentials(self) -> bool:
        """Whether the client logs in, or shows a certificate. Raises ConfigError."""
        return self.sasl_settings is not None or (self.tls is not None and self.tls.has_key)


def read_client_properties(path: Path | None, overrides: Mapping[str, str] | None = None) -> ClientProperties:
    """Read a file, with its config providers. ``overrides`` win, and may be any setting of librdkafka.

    Raises ConfigError.
    """
    entries = {} if path is None else read_resolved(path)
    for key in filter(_UTF_8_KEY.fullmatch, entries):
        with contextlib.suppress(UnicodeError):
            entries[key] = entries[key].encode("iso-8859-1").decode()
    overrides = overrides or {}
    for names in _ALIASES:
        if names & overrides.keys():
            entries = {key: value for key, value in entries.items() if key not in names}
    return _parse({**entries, **overrides}, f"{path}: " if path else "", set(overrides), os.environ)


def parse_client_properties(entries: Mapping[str, str], source: str, *, has_tuning: bool = True) -> ClientProperties:
    """Parse properties that are part of another document, which ``source`` names in messages. Raises ConfigError.

    With ``has_tuning`` unknown keys are settings of librdkafka; otherwise they are ignored with a warning.
    """
    try:
        # The entries may come over HTTP, so they must not refer to the environment of this process.
        for key, value in entries.items():
            refuse_placeholder(key, value, "config providers work only in a file of client properties")
    except ConfigError as error:
        raise ConfigError(f"{source}: {error}", *error.keys) from None
    if entries.get(TOKEN_URL, "").lstrip().lower().startswith("file:"):
        raise ConfigError(f"{source}: a token file works only in a file of client properties", TOKEN_URL)
    for key in MACHINE_KEYS:
        if entries.get(key, "").lower() not in ("", "none"):
            raise ConfigError(f"{source}: {key} works only in a file of client properties", key)
    return _parse(entries, f"{source}: ", set(entries) if has_tuning else set(), {})


def _parse(
    entries: Mapping[str, str], prefix: str, tuning_keys: set[str], environment: Mapping[str, str]
) -> ClientProperties:
    """Each reader removes its keys from ``unread``, so what is left has no effect."""
    unread = dict(entries)
    try:
        properties = _with_rest(_read_known(unread, environment), unread, prefix, tuning_keys)
        # Stores and keytabs are opened now, so that an error names the file before any connection.
        _ = properties.tls, properties.authenticator
    except ConfigError as error:
        raise ConfigError(f"{prefix}{error}", *error.keys) from None
    return properties


def _read_known(unread: dict[str, str], environment: Mapping[str, str]) -> ClientProperties:
    protocol = unread.pop("security.protocol", "").upper() or PLAINTEXT
    if protocol not in _PROTOCOLS:
        raise ConfigError(f"security.protocol has to be one of {', '.join(_PROTOCOLS)}", "security.protocol")
    servers = unread.pop("metadata.broker.list", unread.pop("bootstrap.servers", ""))
    timeout_ms = unread.pop("request.timeout.ms", "")
    if timeout_ms and not (timeout_ms.isdecimal() and int(timeout_ms)):
        raise ConfigError("request.timeout.ms has to be a positive integer", "request.timeout.ms")
    return ClientProperties(
        bootstrap_servers=servers,
        client_id=unread.pop("client.id", None),
        request_timeout_s=int(timeout_ms) / 1000 if timeout_ms else None,
        security_protocol=protocol,
        tls_settings=read_tls(unread) if protocol.endswith("SSL") else None,
        sasl_settings=read_sasl(unread, environment) if protocol.startswith("SASL") else None,
    )


def _with_rest(known: ClientProperties, unread: dict[str, str], prefix: str, tuning_keys: set[str]) -> ClientProperties:
    """Each key that was not read becomes tuning, a warning, or an error."""
    tuning, warnings = {}, []
    for key, value in unread.items():
        name, is_tls, is_sasl = printable_key(key), _TLS_KEY.fullmatch(key), _SASL_KEY.fullmatch(key)
        if _JAVA_INTERNALS.fullmatch(key):
            continue
        if (is_tls and known.tls_settings is None) or (is_sasl and known.sasl_settings is None):
            warnings.append(f"{prefix}{name} has no effect, because security.protocol is {known.security_protocol}")
        elif _BROKER_KEY.fullmatch(key):
            warnings.append(f"{prefix}{name} has no effect, because it is a setting of brokers")
        elif _BEARER_KEY.fullmatch(key) and known.sasl_settings and known.sasl_settings.mechanism != BEARER:
            warnings.append(f"{prefix}{name} has no effect, because sasl.mechanism is not {BEARER}")
        elif _OPENSSL_KEY.fullmatch(key) and key in tuning_keys:
            tuning[key] = value
            warnings.append(f"{name} applies only to the connections that produce and consume")
        elif is_tls or is_sasl or key.startswith("security."):
            if value:
                raise ConfigError(f"{name} is not supported; check its spelling, or remove it", key)
        elif key in tuning_keys:
            tuning[key] = value
        else:
            warnings.append(f"{prefix}{name} is ignored; use -X for a setting of librdkafka")
    return replace(known, tuning=tuning, warnings=tuple(warnings))
