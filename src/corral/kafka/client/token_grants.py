"""Tokens without a client secret: for a signed assertion (RFC 7523, KIP-1139), or from Azure's metadata service."""

from __future__ import annotations

import uuid
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from corral.system.documents import parse_json
from corral.system.input_files import read_input, read_input_text
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Mapping

JWT_BEARER: Final = "urn:ietf:params:oauth:grant-type:jwt-bearer"
GRANT_TYPE: Final = "sasl.oauthbearer.grant.type"
METADATA_TYPE: Final = "sasl.oauthbearer.metadata.authentication.type"
_ASSERTION: Final = "sasl.oauthbearer.assertion."
_FILES: Final = ("file", "private.key.file", "jwt.template.file", "template.file")
_CLAIMS: Final = ("aud", "iss", "sub")
_ASSERTION_KEYS: Final = (
    *_FILES,
    *("algorithm", "private.key.pem", "private.key.passphrase"),
    *(f"claim.{name}" for name in (*_CLAIMS, "exp.seconds", "nbf.seconds", "jti.include")),
)
MACHINE_KEYS: Final = (METADATA_TYPE, *(_ASSERTION + name for name in _FILES))
"""With these a client authenticates with a file or the identity of its machine."""
_AZURE_URL: Final = "http://169.254.169.254/metadata/identity/oauth2/token"


def read_assertion(unread: dict[str, str]) -> dict[str, str] | None:
    """Take the settings of an assertion out of ``unread``, if the grant type needs one. Raises ConfigError."""
    grant_type = unread.pop(GRANT_TYPE, "").lower()
    if grant_type in ("", "client_credentials"):
        return None
    if grant_type != JWT_BEARER:
        raise ConfigError(f"{GRANT_TYPE} has to be client_credentials or {JWT_BEARER}", GRANT_TYPE)
    settings = {name: value for name in _ASSERTION_KEYS if (value := unread.pop(_ASSERTION + name, ""))}
    if not settings.keys() & {"file", "private.key.file", "private.key.pem"}:
        raise ConfigError(f"{GRANT_TYPE} needs {_ASSERTION}file or {_ASSERTION}private.key.file", GRANT_TYPE)
    return settings


def read_metadata_url(unread: dict[str, str], url: str | None, config: str) -> str | None:
    """The URL at which the metadata service gives tokens, if ``unread`` asks for that. Raises ConfigError."""
    kind = unread.pop(METADATA_TYPE, "").lower()
    if kind in ("", "none"):
        return None
    if kind != "azure_imds":
        raise ConfigError(f"{METADATA_TYPE} has to be none or azure_imds", METADATA_TYPE)
    for name, _, query in (pair.strip().partition("=") for pair in config.split(",")):
        if name == "query":
            return f"{url or _AZURE_URL}{'&' if url and '?' in url else '?'}{query}"
    if url is None:
        raise ConfigError("azure_imds needs sasl.oauthbearer.config=query=api-version=…&resource=…", METADATA_TYPE)
    return url


def make_assertion(settings: Mapping[str, str], now_s: int) -> str:
    """An assertion from the result of :func:`read_assertion`. Raises OSError, ValueError, TypeError."""
    if "file" in settings:
        return read_input_text(Path(settings["file"]), "ascii").strip()
    # Imported here because they take long to load.
    import jwt
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    template_file = settings.get("jwt.template.file") or settings.get("template.file")
    template = dict(parse_json(read_input(Path(template_file)))) if template_file else {}
    claims = {
        **template.get("payload", {}),
        **{name: settings[f"claim.{name}"] for name in _CLAIMS if f"claim.{name}" in settings},
        "iat": now_s,
        "exp": now_s + int(settings.get("claim.exp.seconds", 300)),
        "nbf": now_s - int(settings.get("claim.nbf.seconds", 60)),
    }
    if settings.get("claim.jti.include", "").lower() in ("true", "1"):
        claims["jti"] = str(uuid.uuid4())
    pem = settings.get("private.key.pem", "").encode() or read_input(Path(settings["private.key.file"]))
    key: Any = load_pem_private_key(pem, settings.get("private.key.passphrase", "").encode() or None)
    algorithm = settings.get("algorithm", "RS256").upper()
    try:
        return jwt.encode(claims, key, algorithm, {**template.get("header", {}), "alg": algorithm})
    except (jwt.PyJWTError, NotImplementedError) as error:
        raise ValueError(f"the assertion cannot be signed with {algorithm}: {error}") from None
