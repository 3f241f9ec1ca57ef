"""Checks paths and ACLs as users type them. The messages are zkCli's (source: PathUtils, AclParser)."""

from __future__ import annotations

import re
from typing import Final

from corral.cli.shell.errors import CommandError
from corral.client import Acl

_FORBIDDEN: Final = re.compile("[\u0001-\u001f\u007f-\u009f\ud800-\uf8ff\ufff0-\U0010ffff]")
_FAULTS: Final = (
    (re.compile("\0"), 0, "null character not allowed"),
    (re.compile("//"), 1, "empty node name specified"),
    (re.compile(r"/\.\.(?=/|\Z)"), 2, "relative paths not allowed"),
    (re.compile(r"/\.(?=/|\Z)"), 1, "relative paths not allowed"),
    (_FORBIDDEN, 0, "invalid character"),
)


def check_path(path: str, *, sequential: bool = False) -> str:
    """Return ``path`` if it is valid; a sequential one may end with ``/``. Raises CommandError if it is not valid."""
    whole = f"{path}1" if sequential else path
    if not whole:
        raise CommandError("Path length must be > 0")
    if not whole.startswith("/"):
        raise CommandError("Path must start with / character")
    if whole == "/":
        return path
    if whole.endswith("/"):
        raise CommandError("Path must not end with / character")
    found = [(match.start() + offset, reason) for fault, offset, reason in _FAULTS if (match := fault.search(whole))]
    if found:
        position, reason = min(found)
        raise CommandError(f'Invalid path string "{whole}" caused by {reason} @{position}')
    return path


def parse_acl(text: str) -> list[Acl]:
    """The entries of ``scheme:id:permissions,...``. The id may contain colons.

    Raises CommandError, which names the wrong part.
    """
    acl = []
    for part in text.split(","):
        scheme, first, rest = part.partition(":")
        identity, last, permissions = rest.rpartition(":")
        if not first or not last:
            raise CommandError(f"{part} does not have the form scheme:id:perm")
        for letter in permissions:
            if letter not in "cdrwa":
                raise CommandError(f"Unknown perm type: {letter}")
        acl.append(Acl(scheme, identity, permissions))
    return acl
