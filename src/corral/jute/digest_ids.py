"""The ids of the ACL scheme ``digest``."""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Final

from corral.jute.primitives import decode_text

_WITH_HASH: Final = re.compile(r"[^:]*:(?=.{24,}$)(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")
"""The shortest hash, that of MD5, has 24 characters in base64."""


def digest_id(user_and_password: bytes, algorithm: str = "sha1") -> str:
    """The id of scheme digest for ``user:password``: the user, a colon, the hash of the whole in base64."""
    user = decode_text(user_and_password.split(b":", 1)[0])
    hashed = hashlib.new(algorithm, user_and_password).digest()
    return f"{user}:{base64.b64encode(hashed).decode('ascii')}"


def has_hash(acl_id: str) -> bool:
    """Whether an id has the form that :func:`digest_id` returns. No login matches any other id."""
    return _WITH_HASH.fullmatch(acl_id) is not None
