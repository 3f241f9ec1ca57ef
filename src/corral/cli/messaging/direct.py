"""Requests that librdkafka does not have, over connections of our own to the same cluster."""

from __future__ import annotations

import re
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.kafka.client.connection import Authenticator, PasswordAuthenticator
from corral.sasl.credentials import Credentials
from corral.sasl.scram import HASHES
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import Contexts, TlsSettings
from corral.system.tls.key_stores import StoreFile

if TYPE_CHECKING:
    from collections.abc import Mapping


_TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_OF_TOKENS: Final = {
    "clientId": "sasl.oauthbearer.client.id",
    "clientSecret": "sasl.oauthbearer.client.secret",
    "scope": "sasl.oauthbearer.scope",
}
"""Options of Kafka's login module, and their names in librdkafka."""
_USABLE: Final = {
    _TOKEN_URL,
    *_OF_TOKENS.values(),
    "sasl.oauthbearer.method",
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.endpoint.identification.algorithm",
}
_SECURITY: Final = re.compile(r"(.+\.)?(ssl|sasl|security)\..+")
"""Settings without which the client may not get in. Others only tune librdkafka, and are left out."""


def security(settings: Mapping[str, str]) -> tuple[Authenticator | None, Contexts | None]:
    """Login and TLS, from settings of librdkafka. Raises click.ClickException."""
    unusable = next((name for name in settings if _SECURITY.fullmatch(name) and name not in _USABLE), None)
    if unusable is not None:
        raise click.ClickException(
            f"the setting {unusable} cannot be used here; those that can: {', '.join(sorted(_USABLE))}"
        )
    protocol = settings.get("security.protocol", "PLAINTEXT").upper()
    login = tls = None
    if protocol.startswith("SASL_"):
        mechanism = settings.get("sasl.mechanism", settings.get("sasl.mechanisms", "GSSAPI"))
        if mechanism == "OAUTHBEARER" and _TOKEN_URL in settings:
            login = _bearer_login(settings)
        elif mechanism in (*HASHES, "PLAIN"):
            user, password = settings.get("sasl.username", ""), settings.get("sasl.password", "")
            login = PasswordAuthenticator(Credentials(mechanism, user, password), secrets.token_urlsafe)
        else:
            usable = f"there are PLAIN, {', '.join(HASHES)}, and OAUTHBEARER with {_TOKEN_URL}"
            raise click.ClickException(f"{mechanism} cannot be used here; {usable}")
    if protocol.endswith("SSL"):
        try:
            tls = Contexts(_tls_settings(settings), is_server=False)
        except (ConfigError, OSError) as error:
            raise click.ClickException(str(error)) from error
    return login, tls


def _bearer_login(settings: Mapping[str, str]) -> Authenticator:
    """A login with tokens of the server that the settings name."""
    from corral.kafka.client.authentication import BearerAuthenticator, SaslSettings
    from corral.system.host import Machine

    options = {option: settings[name] for option, name in _OF_TOKENS.items() if name in settings}
    return BearerAuthenticator(SaslSettings("OAUTHBEARER", options, settings[_TOKEN_URL]), Machine())


def _tls_settings(settings: Mapping[str, str]) -> TlsSettings:
    trust_store = _pem(settings, "ssl.ca")
    key_store = None
    if "ssl.keystore.location" in settings:
        path = Path(settings["ssl.keystore.location"])
        password = settings.get("ssl.keystore.password", "")
        key_store = StoreFile(setting="ssl.keystore.location", path=path, type="PKCS12", password=password)
    else:
        certificate, key = _pem(settings, "ssl.certificate"), _pem(settings, "ssl.key")
        if certificate is not None and key is not None:
            text, key_password = f"{key.text}\n{certificate.text}", settings.get("ssl.key.password")
            key_store = StoreFile(setting=certificate.setting, path=None, text=text, key_password=key_password)
    checks_names = settings.get("ssl.endpoint.identification.algorithm", "https") not in ("", "none")
    return TlsSettings(key_store=key_store, trust_store=trust_store, checks_host_names=checks_names)


def _pem(settings: Mapping[str, str], name: str) -> StoreFile | None:
    """What a setting has, or the file that another one names."""
    location = settings.get(f"{name}.location")
    if location is not None:
        return StoreFile(setting=f"{name}.location", path=None, text=Path(location).read_text("utf-8"))
    text = settings.get(f"{name}.pem")
    return None if text is None else StoreFile(setting=f"{name}.pem", path=None, text=text)
