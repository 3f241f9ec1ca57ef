"""How the tokens of OAUTHBEARER are checked at a listener."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote, urlsplit

from corral.system.settings.declarations import admit, declarations, setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.redaction import redact_url
from corral.system.settings.values import INT_MAX, LONG_MAX, Items, Text, Whole

if TYPE_CHECKING:
    from collections.abc import Mapping

HANDLER: Final = "sasl.server.callback.handler.class"
_PACKAGE: Final = "org.apache.kafka.common.security.oauthbearer"
_CHECKS_SIGNATURES: Final = (
    f"{_PACKAGE}.OAuthBearerValidatorCallbackHandler",
    f"{_PACKAGE}.secured.OAuthBearerValidatorCallbackHandler",
)
_CHECKS_NO_SIGNATURES: Final = f"{_PACKAGE}.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
_KEYS_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"
_TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_TIME: Final = Whole(0, LONG_MAX, decimal_only=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class BearerSettings:
    """Which tokens are valid."""

    sasl_server_callback_handler_class: str | None = setting(HANDLER, Text("a class of Apache Kafka"), None)
    """Not set: signatures are checked if there is an address with keys."""
    sasl_oauthbearer_jwks_endpoint_url: str | None = setting(
        _KEYS_URL, Text("an address with https, http or file"), None
    )
    """Where the public keys are with which tokens are signed."""
    sasl_oauthbearer_jwks_endpoint_refresh_ms: int = setting(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms", _TIME, 3_600_000
    )
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: int = setting(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", _TIME, 100
    )
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: int = setting(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", _TIME, 10_000
    )
    sasl_oauthbearer_expected_audience: tuple[str, ...] = setting("sasl.oauthbearer.expected.audience", Items(), ())
    sasl_oauthbearer_expected_issuer: str | None = setting(
        "sasl.oauthbearer.expected.issuer", Text("what tokens have as iss"), None
    )
    sasl_oauthbearer_clock_skew_seconds: int = setting(
        "sasl.oauthbearer.clock.skew.seconds", Whole(0, INT_MAX, decimal_only=True), 30
    )
    sasl_oauthbearer_scope_claim_name: str = setting("sasl.oauthbearer.scope.claim.name", Text("a name"), "scope")
    sasl_oauthbearer_sub_claim_name: str = setting("sasl.oauthbearer.sub.claim.name", Text("a name"), "sub")
    sasl_oauthbearer_token_endpoint_url: str | None = setting(
        _TOKEN_URL, Text("an address with https, http or file"), None
    )
    """Where this broker gets the token with which it logs in at others."""

    def __post_init__(self) -> None:
        admit(self)
        for key, url in (
            (_KEYS_URL, self.sasl_oauthbearer_jwks_endpoint_url),
            (_TOKEN_URL, self.sasl_oauthbearer_token_endpoint_url),
        ):
            parts = urlsplit(url or "")
            if url is not None and (parts.scheme not in ("http", "https", "file") or not (parts.netloc or parts.path)):
                raise ConfigError(
                    f"{key}={redact_url(url)} is refused; accepted is an address with https, http or file", key
                )

    def check(self) -> None:
        """Whether the settings of a listener fit together. Raises ConfigError."""
        handler = self.sasl_server_callback_handler_class
        if handler not in (None, *_CHECKS_SIGNATURES, _CHECKS_NO_SIGNATURES):
            raise ConfigError(f"{HANDLER}={handler} is refused, because Corral cannot run Java classes", HANDLER)
        if handler in _CHECKS_SIGNATURES and self.sasl_oauthbearer_jwks_endpoint_url is None:
            raise ConfigError(f"{_KEYS_URL} is missing, and {HANDLER} needs it", HANDLER)
        expects = self.sasl_oauthbearer_expected_audience or self.sasl_oauthbearer_expected_issuer
        if handler is None and expects and self.sasl_oauthbearer_jwks_endpoint_url is None:
            raise ConfigError(
                f"sasl.oauthbearer.expected.* needs {_KEYS_URL}; without it, anybody can write a valid token",
                "sasl.oauthbearer.expected.audience",
                "sasl.oauthbearer.expected.issuer",
            )
        if self.keys_file is not None and not self.keys_file.is_file():
            raise ConfigError(f"{_KEYS_URL} names {self.keys_file}, which is not a file", _KEYS_URL)

    @property
    def keys_file(self) -> Path | None:
        """The file with keys, if the address names one."""
        parts = urlsplit(self.sasl_oauthbearer_jwks_endpoint_url or "")
        return Path(unquote(parts.path)) if parts.scheme == "file" else None


BEARER_KEYS: Final = frozenset(declared.key for _, declared in declarations(BearerSettings))


@dataclass(frozen=True, slots=True)
class UnsecuredRules:
    """What a token without a signature must have. The rules are options of the login module."""

    user_claim: str
    scope_claim: str
    scopes: tuple[str, ...]
    clock_skew_ms: int

    @classmethod
    def of(cls, options: Mapping[str, str]) -> UnsecuredRules:
        """Raises ConfigError."""

        def option(name: str, default: str = "") -> str:
            return options.get(f"unsecuredValidator{name}", "").strip() or default

        skew = option("AllowableClockSkewMs", "0")
        if not skew.isdecimal():
            raise ConfigError(f"unsecuredValidatorAllowableClockSkewMs={skew} is not a number of milliseconds")
        scopes = tuple(option("RequiredScope").split())
        return cls(option("PrincipalClaimName", "sub"), option("ScopeClaimName", "scope"), scopes, int(skew))
