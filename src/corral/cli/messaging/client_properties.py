"""Client properties as Kafka's own tools take them, in the names of librdkafka."""

from __future__ import annotations

import re
from pathlib import Path
from ssl import DER_cert_to_PEM_cert
from typing import TYPE_CHECKING, Final

import click

from corral.sasl.jaas import JaasError, parse_jaas_setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.misspellings import printable_key
from corral.system.settings.providers import read_resolved, refuse_placeholder
from corral.system.tls.key_stores import StoreFile, read_key, read_trusted

if TYPE_CHECKING:
    from collections.abc import Mapping

_SAME_IN_BOTH: Final = {
    "bootstrap.servers",
    "client.id",
    "request.timeout.ms",
    "sasl.mechanism",
    "security.protocol",
    "ssl.key.password",
    "ssl.keystore.password",
}
_OF_LIBRDKAFKA: Final = re.compile(
    r"sasl\.(username|password|mechanisms)|ssl\.(ca|certificate|key|crl)\.(location|pem)"
    r"|enable\.ssl\.certificate\.verification"
)
"""The security settings of a file that is written for librdkafka, such as that of kcat."""
_HOST_NAME_CHECK: Final = "ssl.endpoint.identification.algorithm"
_OTHER_NAMES: Final = {
    "ssl.keystore.certificate.chain": "ssl.certificate.pem",
    "ssl.keystore.key": "ssl.key.pem",
    "ssl.truststore.certificates": "ssl.ca.pem",
}
_OF_TOKENS: Final = {
    "clientId": "sasl.oauthbearer.client.id",
    "clientSecret": "sasl.oauthbearer.client.secret",
    "scope": "sasl.oauthbearer.scope",
}
"""Options of the login module for OAUTHBEARER."""
_TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_WITHOUT_MEANING: Final = re.compile(
    r"ssl\.(truststore|keystore)\.(type|password)|sasl\.login\.callback\.handler\.class"
)
"""Settings that say how to read others, and one that names a part of Java's client."""


def read_client_properties(path: Path) -> dict[str, str]:
    """The settings in a file. Those that mean nothing to librdkafka are passed over, with a warning.

    Raises:
        click.ClickException: the file cannot be read, or has a setting that cannot be used.
    """
    try:
        entries = read_resolved(path)
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    settings, unknown = _translate(entries, path)
    for name in unknown:
        click.echo(f"Warning: {path}: {printable_key(name)} is ignored; use -X for a setting of librdkafka", err=True)
    return settings


def translate_client_properties(entries: Mapping[str, str], path: Path) -> tuple[dict[str, str], dict[str, str]]:
    """The settings for librdkafka, and those that have no counterpart. ``path`` is the file that has them.

    Raises:
        click.ClickException: a setting cannot be used.
    """
    try:
        # These entries may come over HTTP, so they must not read the files and the environment of this process.
        for name, value in entries.items():
            refuse_placeholder(name, value, "config providers work only in a file of client properties")
    except ConfigError as error:
        raise click.ClickException(f"{path}: {error}") from error
    return _translate(entries, path)


def _translate(entries: Mapping[str, str], path: Path) -> tuple[dict[str, str], dict[str, str]]:
    settings: dict[str, str] = {}
    unknown: dict[str, str] = {}
    for name, value in entries.items():
        if name in _SAME_IN_BOTH or _OF_LIBRDKAFKA.fullmatch(name):
            settings[name] = value
        elif name == _HOST_NAME_CHECK:
            # Java turns the check off with an empty value.
            settings[name] = value.lower() or "none"
        elif name in _OTHER_NAMES:
            settings[_OTHER_NAMES[name]] = value
        elif name == "sasl.jaas.config":
            settings |= _login(path, value)
        elif name == _TOKEN_URL:
            settings |= {_TOKEN_URL: value, "sasl.oauthbearer.method": "oidc"}
        elif match := re.fullmatch(r"ssl\.(truststore|keystore)\.location", name):
            settings |= _store(path, entries, match[1])
        elif not _WITHOUT_MEANING.fullmatch(name):
            unknown[name] = value
    return settings, unknown


def _login(path: Path, value: str) -> dict[str, str]:
    try:
        options = parse_jaas_setting(value).options
    except JaasError as error:
        raise click.ClickException(f"{path}: sasl.jaas.config cannot be read: {error}") from error
    if "clientId" in options:
        return {_OF_TOKENS[key]: text for key, text in options.items() if key in _OF_TOKENS}
    if not {"username", "password"} <= options.keys():
        raise click.ClickException(f"{path}: sasl.jaas.config has no username and password that can be used")
    return {"sasl.username": options["username"], "sasl.password": options["password"]}


def _store(path: Path, entries: Mapping[str, str], store: str) -> dict[str, str]:
    """A store for librdkafka, which reads only some kinds itself."""
    location = entries[f"ssl.{store}.location"]
    kind = entries.get(f"ssl.{store}.type", "PEM" if location.endswith(".pem") else "JKS").upper()
    if kind == "PEM":
        names = ("ssl.ca.location",) if store == "truststore" else ("ssl.certificate.location", "ssl.key.location")
        return dict.fromkeys(names, location)
    if kind == "PKCS12" and store == "keystore":
        return {"ssl.keystore.location": location}
    file = StoreFile(
        setting=f"{path}: ssl.{store}.location",
        path=Path(location),
        type=kind,
        password=entries.get(f"ssl.{store}.password", ""),
        key_password=entries.get("ssl.key.password"),
    )
    try:
        if store == "truststore":
            return {"ssl.ca.pem": "".join(map(DER_cert_to_PEM_cert, read_trusted(file)))}
        key = read_key(file)
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    text = key.pem.decode("ascii")
    return {"ssl.certificate.pem": text, "ssl.key.pem": text, "ssl.key.password": key.password}
