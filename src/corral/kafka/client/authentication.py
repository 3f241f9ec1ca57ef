"""How this broker logs in at others: with a password, a token of OAUTHBEARER, or a ticket of Kerberos."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote, urlencode, urlsplit

from corral.kafka.client.connection import KERBEROS, Authenticator, PasswordAuthenticator
from corral.kafka.security.token_keys import token_server_context
from corral.sasl.credentials import Credentials
from corral.sasl.exchange import AuthenticationError
from corral.sasl.kerberos import KerberosClient, KerberosError, Keys
from corral.sasl.oauthbearer import OAuthBearerClient
from corral.system.http.client import basic_authorization, fetch
from corral.system.settings.errors import ConfigError
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from corral.kafka.server.config.authentication import OwnMechanism
    from corral.sasl.exchange import ClientExchange
    from corral.system.host import Machine

_LIMIT_S: Final = 10.0
"""For an answer of the server that gives tokens."""
_ANSWER_BYTES_MAX: Final = 1 << 20
_LIFETIME_S: Final = 3600
"""Of a token that this broker writes itself."""
_USED: Final = 0.8
"""The part of a token's time after which the next one is fetched."""


def make_authenticator(mechanism: OwnMechanism, machine: Machine) -> Authenticator:
    """The login that the settings ask for."""
    if mechanism.name == "OAUTHBEARER":
        return BearerAuthenticator(mechanism, machine)
    if mechanism.name == KERBEROS:
        return KerberosAuthenticator(mechanism)
    options = mechanism.module.options
    return PasswordAuthenticator(Credentials(mechanism.name, options["username"], options["password"]), machine.nonce)


class BearerAuthenticator:
    """See :class:`~corral.kafka.client.connection.Authenticator`."""

    mechanism: Final = "OAUTHBEARER"

    def __init__(self, mechanism: OwnMechanism, machine: Machine) -> None:
        assert mechanism.bearer is not None
        self._options = mechanism.module.options
        self._url = mechanism.bearer.sasl_oauthbearer_token_endpoint_url
        self._machine = machine
        self.user = self._options.get("clientId", self._options.get("unsecuredLoginStringClaim_sub", ""))
        self._token = ""
        self._next_ms = 0
        """When the next token is fetched."""

    async def begin(self, _: str) -> ClientExchange:
        """Log in with the token from before while it is valid."""
        if self._machine.clock.wall_ms() >= self._next_ms:
            try:
                await self._machine.run_aside(self._fetch)
            except (OSError, ConfigError, ValueError, KeyError, TypeError, OverflowError) as error:
                raise AuthenticationError(f"there is no token from {redact_url(self._url or '')}: {error}") from None
        return OAuthBearerClient(self._token)

    def _fetch(self) -> None:
        """Raises OSError or ConfigError, and for a malformed token the errors of its parsing."""
        now_ms = self._machine.clock.wall_ms()
        parts = urlsplit(self._url or "")
        if self._url is None:
            claims = {"sub": self.user, "iat": now_ms // 1000, "exp": now_ms // 1000 + _LIFETIME_S}
            token = f"{_encode({'alg': 'none'})}.{_encode(claims)}."
        elif parts.scheme == "file":
            token = Path(unquote(parts.path)).read_text("ascii").strip()
        else:
            token = self._ask(self._url)
        expires_ms = int(_decode(token)["exp"]) * 1000
        self._token, self._next_ms = token, now_ms + int((expires_ms - now_ms) * _USED)

    def _ask(self, url: str) -> str:
        options = self._options
        form = {"grant_type": "client_credentials"} | ({"scope": options["scope"]} if "scope" in options else {})
        headers = {
            "Authorization": basic_authorization(options.get("clientId", ""), options.get("clientSecret", "")),
            "Accept": "application/json",
            "Content-Type": "application/x-www-form-urlencoded",
        }
        body, context = urlencode(form).encode(), token_server_context(options)
        response = fetch(url, body, headers, timeout_s=_LIMIT_S, max_bytes=_ANSWER_BYTES_MAX, context=context)
        return str(json.loads(response.successful_body())["access_token"])


class KerberosAuthenticator:
    """See :class:`~corral.kafka.client.connection.Authenticator`."""

    mechanism: Final = KERBEROS

    def __init__(self, mechanism: OwnMechanism) -> None:
        """Raises ConfigError."""
        assert mechanism.kerberos is not None
        options = mechanism.module.options
        self._service = mechanism.kerberos.sasl_kerberos_service_name or options["serviceName"]
        try:
            self._keys = Keys.of_module(mechanism.module)
        except KerberosError as error:
            raise ConfigError(f"GSSAPI cannot be used: {error}", "sasl.mechanism.inter.broker.protocol") from None
        self.user = self._keys.principal or ""

    async def begin(self, host: str) -> ClientExchange:
        """Log in with a ticket for the broker at a host."""
        return KerberosClient(self._keys, self._service, host)


def _encode(value: dict[str, object]) -> str:
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


def _decode(token: str) -> dict[str, Any]:
    """The claims of a token. Raises ValueError."""
    parts = token.split(".")
    if len(parts) != 3:
        raise ValueError("the answer is not a token")
    claims: dict[str, Any] = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    return claims
