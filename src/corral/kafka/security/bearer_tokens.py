"""Checks the tokens with which clients log in by OAUTHBEARER."""

from __future__ import annotations

import base64
import binascii
import json
from typing import TYPE_CHECKING, Any, Final, Protocol

from corral.sasl.oauthbearer import BearerToken, TokenError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    import jwt

    from corral.kafka.security.bearer_settings import BearerSettings, UnsecuredRules
    from corral.system.clock import Clock

_ALGORITHMS: Final = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    "EC": ("ES256", "ES256K", "ES384", "ES512"),
    "OKP": ("EdDSA",),
    "oct": ("HS256", "HS384", "HS512"),
}
"""How tokens may be signed, by the type of the key. A public key must never be taken for a secret one."""


class Keys(Protocol):
    """The public keys of the server that gives tokens."""

    def find(self, key_id: str | None) -> Sequence[jwt.PyJWK]:
        """The keys with an id, or all if a token names none."""


class SignedTokens:
    """Takes tokens that are signed with known keys."""

    def __init__(self, settings: BearerSettings, keys: Keys, clock: Clock) -> None:
        self._settings = settings
        self._keys = keys
        self._clock = clock

    def __call__(self, text: str) -> BearerToken:
        """Read a token. Raises TokenError."""
        import jwt

        settings = self._settings
        try:
            header = jwt.get_unverified_header(text)
            key_id, algorithm = header.get("kid"), header.get("alg")
            for key in self._keys.find(key_id):
                if algorithm not in _ALGORITHMS.get(key.key_type or "", ()):
                    continue
                try:
                    claims = jwt.decode(
                        text,
                        key.key,
                        algorithms=[algorithm],
                        audience=settings.sasl_oauthbearer_expected_audience or None,
                        issuer=settings.sasl_oauthbearer_expected_issuer,
                        # The times are checked below, by the clock of the broker.
                        options={
                            "require": ["exp", "iat"],
                            "verify_exp": False,
                            "verify_nbf": False,
                            "verify_iat": False,
                        },
                    )
                except jwt.InvalidSignatureError:
                    continue
                return self._read(claims)
        except jwt.PyJWTError as error:
            raise TokenError(str(error)) from None
        raise TokenError(f"no known key has signed it (kid {str(key_id)[:100]!r}, alg {str(algorithm)[:20]!r})")

    def _read(self, claims: Mapping[str, Any]) -> BearerToken:
        settings = self._settings
        skew_ms = settings.sasl_oauthbearer_clock_skew_seconds * 1000
        now_ms = self._clock.wall_ms()
        expires_ms = _time(claims, "exp")
        if expires_ms + skew_ms <= now_ms:
            raise TokenError("it has expired")
        begins_ms = _time(claims, "nbf") if claims.get("nbf") is not None else 0
        if begins_ms - skew_ms > now_ms:
            raise TokenError("it is not valid yet")
        if expires_ms < max(begins_ms, _time(claims, "iat")):
            raise TokenError("it expires before it begins")
        _scopes(claims, settings.sasl_oauthbearer_scope_claim_name)
        return BearerToken(_name(claims, settings.sasl_oauthbearer_sub_claim_name), expires_ms)


class UnsecuredTokens:
    """Takes tokens that anybody can write. That is how Kafka begins, and only for development."""

    def __init__(self, rules: UnsecuredRules, clock: Clock) -> None:
        self._rules = rules
        self._clock = clock

    def __call__(self, text: str) -> BearerToken:
        """Read a token. Raises TokenError."""
        rules = self._rules
        parts = text.split(".")
        if len(parts) != 3 or parts[2]:
            raise TokenError("it is signed, and this listener takes only tokens without a signature")
        if _decode(parts[0]).get("alg") != "none":
            raise TokenError("its algorithm is not none")
        claims = _decode(parts[1])
        name = _name(claims, rules.user_claim)
        now_ms = self._clock.wall_ms()
        expires_ms = _time(claims, "exp")
        if expires_ms + rules.clock_skew_ms <= now_ms:
            raise TokenError("it has expired")
        if claims.get("iat") is not None:
            issued_ms = _time(claims, "iat")
            if issued_ms > now_ms + rules.clock_skew_ms or expires_ms <= issued_ms:
                raise TokenError("it is from the future, or expires before that")
        if not set(rules.scopes) <= _scopes(claims, rules.scope_claim):
            scope = f"[{', '.join(rules.scopes)}]"
            raise TokenError(f"it does not have the scope {scope}", "insufficient_scope", scope)
        return BearerToken(name, expires_ms)


def _decode(part: str) -> dict[str, Any]:
    try:
        value = json.loads(base64.urlsafe_b64decode(part + "=" * (-len(part) % 4)))
    except (binascii.Error, ValueError):
        value = None
    if not isinstance(value, dict):
        raise TokenError("it does not contain JSON")
    return value


def _time(claims: Mapping[str, Any], claim: str) -> int:
    """A time in milliseconds since the epoch."""
    value = claims.get(claim)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value < 1e12:
        raise TokenError(f"it has no time as {claim}")
    return round(value * 1000)


def _name(claims: Mapping[str, Any], claim: str) -> str:
    value = claims.get(claim)
    if not isinstance(value, str) or not value.strip():
        raise TokenError(f"it has no name as {claim}")
    return value.strip()


def _scopes(claims: Mapping[str, Any], claim: str) -> set[str]:
    value = claims.get(claim) or ()
    scopes = [value] if isinstance(value, str) else value
    if not isinstance(scopes, (list, tuple)) or not all(isinstance(each, str) and each.strip() for each in scopes):
        raise TokenError(f"it has no scopes as {claim}")
    return {each.strip() for each in scopes}
