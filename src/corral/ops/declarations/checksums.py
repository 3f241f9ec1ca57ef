"""Recognizes many unchanged passwords without a login for each, which costs a slow hash and a connection.

Of a credential, brokers show only its number of iterations. So users are divided into groups by their names, and the
iterations of a group's credentials together are a checksum of all its passwords. Other tools set other numbers. A
group whose checksum does not match proves nothing, and its users are verified by logins.

A listener shows the iterations before a login. To test a guess against them, an attacker needs the names and all the
passwords of a group at once. So only a group with enough different passwords gets a checksum.
"""

from __future__ import annotations

import hashlib
import json
import zlib
from typing import TYPE_CHECKING, Final

from corral.sasl.scram import ITERATIONS_MIN

if TYPE_CHECKING:
    from collections.abc import Mapping

_GROUPS: Final = 32
"""A changed password renews the credentials of its group. With 1,000 users those are about 30."""
_PASSWORDS_MIN: Final = 8
_COUNTS: Final = 512
"""How many numbers of iterations are used. The highest makes a login an eighth slower."""


def checksum_groups(passwords: Mapping[str, str]) -> list[dict[str, int]]:
    """The iterations for each user of each group that has a checksum."""
    groups: dict[int, dict[str, str]] = {}
    for user in sorted(passwords):
        groups.setdefault(zlib.crc32(user.encode()) % _GROUPS, {})[user] = passwords[user]
    return [_iterations(group) for group in groups.values() if len(set(group.values())) >= _PASSWORDS_MIN]


def _iterations(group: Mapping[str, str]) -> dict[str, int]:
    key = hashlib.pbkdf2_hmac("sha256", json.dumps(group).encode(), b"corral apply", ITERATIONS_MIN)
    return {
        user: ITERATIONS_MIN + 1 + int.from_bytes(hashlib.sha256(key + user.encode()).digest()) % _COUNTS
        for user in group
    }
