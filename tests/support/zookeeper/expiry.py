"""Ending the long session of a process that a test has killed or paused."""

from fnmatch import fnmatchcase

from corral.testing import Server


def expire_owner(server: Server, pattern: str) -> None:
    """Expire the only session that has an ephemeral znode whose path matches ``pattern``."""
    (owner,) = (each for each in server.sessions() if any(fnmatchcase(path, pattern) for path in each.ephemerals))
    server.expire_session(owner.id)
