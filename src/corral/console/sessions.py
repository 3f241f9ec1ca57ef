"""The sessions of browsers: logins, and the tokens that prove that a request comes from the console's own page."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral.console.errors import ConsoleError
from corral.system.http.users import Role, make_user

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.system.clock import Clock
    from corral.system.http.users import User

IDLE_MAX_MS: Final = 8 * 3_600_000
"""A session ends when it was not used for this long."""
_SESSIONS_MAX: Final = 1000
_WAIT_AFTER_FAILURE_S: Final = 1.0
_LOGINS_AT_ONCE: Final = 2
"""Passwords that are checked at once. Each check keeps a processor busy."""


@dataclass(slots=True)
class Session:
    """One browser that has logged in, or all that have not."""

    role: Role | None
    """None: not even looking is allowed."""
    user: User | None = None
    """None without a login."""
    token: str = field(default_factory=lambda: secrets.token_urlsafe(24))
    """Goes with each request that changes something. Pages of other sites cannot read it."""
    used_ms: int = 0

    @property
    def name(self) -> str:
        """Empty without a login."""
        return "" if self.user is None else self.user.name


class Sessions:
    """All sessions of a console."""

    def __init__(self, users: Mapping[str, User] | None, clock: Clock) -> None:
        """``users`` may change at any time. None: there are no logins, and anonymous visitors are let in."""
        self.can_log_in = users is not None
        # A user of this machine can also use the services' own ports. Others may only look.
        self._local = Session(None if self.can_log_in else Role.ADMIN)
        self._remote = Session(None if self.can_log_in else Role.VIEWER)
        self._users = {} if users is None else users
        self._clock = clock
        self._by_id: dict[str, Session] = {}
        self._logins = asyncio.Semaphore(_LOGINS_AT_ONCE)
        # An unknown name takes as long as a wrong password.
        self._nobody = make_user("nobody", Role.VIEWER, secrets.token_hex())

    def find(self, session_id: str | None, *, is_local: bool) -> Session:
        """The session of a cookie; the anonymous one if there is none."""
        anonymous = self._local if is_local else self._remote
        session = self._by_id.get(session_id) if session_id else None
        if session is None or not self.is_valid(session):
            return anonymous
        now_ms = self._clock.monotonic_ms()
        if now_ms - session.used_ms > IDLE_MAX_MS:
            self.end(session_id)
            return anonymous
        session.used_ms = now_ms
        return session

    def is_valid(self, session: Session) -> bool:
        """False once the session's user was removed from the file, or given another role or password."""
        return session.user is None or self._users.get(session.name) == session.user

    async def log_in(self, name: str, password: str) -> tuple[str, Session]:
        """The id and the session of a user. Raises ConsoleError."""
        if not self._users:
            raise ConsoleError("the console has no users: see --users and console.users", HTTPStatus.FORBIDDEN)
        user = self._users.get(name, self._nobody)
        async with self._logins:
            is_right = await asyncio.to_thread(user.has_password, password)
            if not is_right or user is self._nobody:
                await asyncio.sleep(_WAIT_AFTER_FAILURE_S)
                raise ConsoleError("the name or the password is wrong", HTTPStatus.FORBIDDEN)
        while len(self._by_id) >= _SESSIONS_MAX:
            del self._by_id[next(iter(self._by_id))]
        session_id = secrets.token_urlsafe(32)
        session = self._by_id[session_id] = Session(user.role, user, used_ms=self._clock.monotonic_ms())
        return session_id, session

    def end(self, session_id: str | None) -> None:
        """Log out."""
        if session_id is not None:
            self._by_id.pop(session_id, None)
