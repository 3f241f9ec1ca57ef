"""TLS and logins at brokers, from client properties as Kafka's own tools take them."""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.client.connection import Authenticator, PasswordAuthenticator
from corral.sasl.credentials import Credentials
from corral.sasl.jaas import JaasError, parse_jaas_setting
from corral.sasl.scram import HASHES
from corral.system.settings.errors import ConfigError
from corral.system.settings.providers import read_resolved
from corral.system.tls.contexts import Contexts, TlsSettings
from corral.system.tls.key_stores import StoreFile

if TYPE_CHECKING:
    from collections.abc import Mapping

PLAINTEXT: Final = "PLAINTEXT"
_PROTOCOLS: Final = (PLAINTEXT, "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_MECHANISMS: Final = ("PLAIN", *HASHES)


class ClientSecurity(NamedTuple):
    """What connections need besides an address."""

    protocol: str = PLAINTEXT
    login: Authenticator | None = None
    tls: Contexts | None = None


UNSECURED: Final = ClientSecurity()


def read_client_security(path: Path) -> ClientSecurity:
    """Read client properties. Raises ConfigError."""
    texts = read_resolved(path)
    protocol = texts.get("security.protocol", PLAINTEXT).upper()
    if protocol not in _PROTOCOLS:
        raise ConfigError(f"{path}: security.protocol has to be one of {', '.join(_PROTOCOLS)}", "security.protocol")
    login = _read_login(path, texts) if protocol.startswith("SASL") else None
    tls = Contexts(_read_tls(texts), is_server=False) if protocol.endswith("SSL") else None
    return ClientSecurity(protocol, login, tls)


def _read_login(path: Path, texts: Mapping[str, str]) -> Authenticator:
    mechanism = texts.get("sasl.mechanism", "")
    if mechanism not in _MECHANISMS:
        raise ConfigError(f"{path}: the console can log in with {', '.join(_MECHANISMS)}", "sasl.mechanism")
    try:
        options = parse_jaas_setting(texts.get("sasl.jaas.config", "")).options
        credentials = Credentials(mechanism, options["username"], options["password"])
    except JaasError as error:
        raise ConfigError(f"{path}: sasl.jaas.config: {error}", "sasl.jaas.config") from None
    except KeyError as error:
        raise ConfigError(f"{path}: sasl.jaas.config has no {error.args[0]}", "sasl.jaas.config") from None
    return PasswordAuthenticator(credentials, secrets.token_hex)


def _read_tls(texts: Mapping[str, str]) -> TlsSettings:
    key_password = texts.get("ssl.key.password")
    key_store = _read_store(texts, "keystore", key_password)
    if "ssl.keystore.key" in texts:
        pem = f"{texts['ssl.keystore.key']}\n{texts.get('ssl.keystore.certificate.chain', '')}"
        key_store = StoreFile(setting="ssl.keystore.key", path=None, text=pem, key_password=key_password)
    trust_store = _read_store(texts, "truststore", None)
    if "ssl.truststore.certificates" in texts:
        pem = texts["ssl.truststore.certificates"]
        trust_store = StoreFile(setting="ssl.truststore.certificates", path=None, text=pem)
    checks_names = texts.get("ssl.endpoint.identification.algorithm", "https") != ""
    return TlsSettings(key_store=key_store, trust_store=trust_store, checks_host_names=checks_names)


def _read_store(texts: Mapping[str, str], kind: str, key_password: str | None) -> StoreFile | None:
    location = texts.get(f"ssl.{kind}.location")
    if location is None:
        return None
    return StoreFile(
        setting=f"ssl.{kind}.location",
        path=Path(location),
        type=texts.get(f"ssl.{kind}.type"),
        password=texts.get(f"ssl.{kind}.password", ""),
        key_password=key_password,
    )
