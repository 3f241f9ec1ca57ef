"""Who may use a web server of Corral, such as the console, and what each role may do.

The file has one line for each user: ``name:role:salt:hash``, the last two in hex. Empty lines and lines that begin with
``#`` do not count. ``corral console --new-user`` makes such lines.
"""

from __future__ import annotations

import enum
import hashlib
import hmac
import logging
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.system.input_files import read_input
from corral.system.settings.errors import ConfigError
from corral.system.settings.text_files import file_state, text_of

if TYPE_CHECKING:
    from pathlib import Path

log = logging.getLogger(__name__)

_COST: Final = {"n": 1 << 14, "r": 8, "p": 1}
"""A guess takes 50 ms and 16 MiB."""


class Role(enum.IntEnum):
    """Each role may do what those before it may."""

    VIEWER = 1
    """Looks at everything, changes nothing."""
    OPERATOR = 2
    """Changes znodes, topics and groups."""
    ADMIN = 3
    """Also snapshots, restore, members, ACLs and the sessions of others."""


@dataclass(frozen=True, slots=True)
class User:
    name: str
    role: Role
    salt: bytes
    hash: bytes

    def has_password(self, password: str) -> bool:
        """Whether this is the user's password. Takes long on purpose: call it in a thread."""
        return hmac.compare_digest(_hash(password, self.salt), self.hash)

    @property
    def line(self) -> str:
        """As it stands in the file."""
        return f"{self.name}:{self.role.name.lower()}:{self.salt.hex()}:{self.hash.hex()}"


def _hash(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, dklen=32, **_COST)


def make_user(name: str, role: Role, password: str) -> User:
    """A new user. Raises ValueError if the name cannot stand in the file."""
    if not name or ":" in name or not name.isprintable() or name != name.strip() or name.startswith("#"):
        raise ValueError(f"{name!r} cannot be the name of a user")
    salt = secrets.token_bytes(16)
    return User(name, role, salt, _hash(password, salt))


def read_users(path: Path) -> dict[str, User]:
    """All users of a file, by name. Raises ConfigError."""
    try:
        text = text_of(read_input(path))
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{path} cannot be read: {error}") from None
    users: dict[str, User] = {}
    for number, line in enumerate(text.splitlines(), 1):
        line = line.strip()
        if not line or line.startswith("#"):
            continue
        try:
            name, role, salt, digest = line.split(":")
            users[name] = User(name, Role[role.strip().upper()], bytes.fromhex(salt), bytes.fromhex(digest))
        except (KeyError, ValueError):
            raise ConfigError(
                f"{path}, line {number}: a user is name:role:salt:hash, with the role viewer, operator or admin; "
                "`corral console --new-user NAME` makes such a line"
            ) from None
    return users


class UsersFile(Mapping[str, User]):
    """The users that a file has now. While it is empty, damaged or missing, there are none, so nobody gets in."""

    def __init__(self, path: Path) -> None:
        """Raises ConfigError if the file cannot be read or has no users."""
        self._path = path
        self._read_from = file_state(path)
        self._users = self._read()

    def _read(self) -> dict[str, User]:
        users = read_users(self._path)
        if not users:
            raise ConfigError(f"{self._path} has no users: add one with `corral console --new-user NAME`")
        return users

    def _current(self) -> dict[str, User]:
        state = file_state(self._path)
        if state != self._read_from:
            self._read_from = state
            try:
                self._users = self._read()
            except ConfigError as error:
                log.warning("nobody can log in: %s", error)
                self._users = {}
        return self._users

    def __getitem__(self, name: str) -> User:
        return self._current()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._current())

    def __len__(self) -> int:
        return len(self._current())
