"""Passwords of users for SCRAM, as ``/config/users`` keeps them: a hash proves the password."""

from __future__ import annotations

import base64
from typing import Final

from corral.sasl.scram import ScramCredential

MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
"""The mechanisms by their numbers in requests."""
ITERATIONS_MAX: Final = 16384


def encode_credential(credential: ScramCredential) -> str:
    """The value of the setting that is named after the mechanism."""
    salt, stored_key, server_key = (base64.b64encode(each).decode() for each in credential[:3])
    return f"salt={salt},stored_key={stored_key},server_key={server_key},iterations={credential.iterations}"


def decode_credential(text: str) -> ScramCredential:
    """Raises ValueError."""
    values = dict(part.split("=", 1) for part in text.split(","))
    try:
        salt, stored_key, server_key = (
            base64.b64decode(values[key], validate=True) for key in ("salt", "stored_key", "server_key")
        )
        return ScramCredential(salt, stored_key, server_key, int(values["iterations"]))
    except KeyError as error:
        raise ValueError(f"a SCRAM credential has no {error}") from None
