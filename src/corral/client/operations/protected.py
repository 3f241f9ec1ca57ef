"""Creates sequential znodes for certain, although the answer may be lost with the connection.

The name gets a marker that no other client uses, as with Curator's protection. If the answer is lost, the client looks
for the marker.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from corral.client.errors import (
    ClientClosedError,
    ConnectionLoss,
    KeeperError,
    NoAuthError,
    NoNodeError,
    NotSent,
    SessionExpired,
)
from corral.client.results import Created
from corral.client.states import State

if TYPE_CHECKING:
    from random import Random

    from corral.client.client import Client
    from corral.client.session.keeper import SessionKeeper


class ProtectedCreate:
    """One creation."""

    def __init__(self, client: Client, keeper: SessionKeeper, path: str, random: Random) -> None:
        self._client = client
        self._keeper = keeper
        self._path = path
        self._head, _, self._name = path.rpartition("/")
        self._parent = self._head or "/"
        self._marker = f"_c_{random.getrandbits(128):032x}-"

    async def run(self, data: bytes, options: dict[str, Any]) -> Created:
        """Create the znode. If this is cancelled, the znode is removed in the background."""
        client = self._client
        session = client.session
        try:
            while True:
                try:
                    return await client.create(f"{self._head}/{self._marker}{self._name}", data, **options)
                except NotSent:
                    raise
                except ConnectionLoss:
                    await self._keeper.feed.wait_for(State.CONNECTED, State.CONNECTED_READ_ONLY, State.LOST)
                if session is not None and session.has_ended:
                    # An ephemeral znode of that session vanishes; the next session must not take it for its own.
                    raise SessionExpired(f"{self._path}: session {session} has ended")
                session = session or client.session
                for found in await self._find():
                    if not options["ephemeral"] or (session is not None and found.stat.ephemeral_owner == session.id):
                        return found
        except asyncio.CancelledError:
            self._keeper.tidy(self._remove(), f"removal of the cancelled {self._path}")
            raise

    async def _find(self) -> list[Created]:
        """The znodes that have the marker, of any session."""
        client, prefix = self._client, self._parent.rstrip("/")
        # The create request may still be on its way inside the service. A read or a sync can overtake it there, but a
        # write cannot: this deletion of a znode that does not exist makes sure that the request has been processed.
        with suppress(NoNodeError, NoAuthError):
            await client.persist(lambda: client.delete(f"{prefix}/{self._marker}"))
        try:
            names = await client.persist(lambda: client.get_children(self._parent))
        except NoNodeError:
            return []
        found = []
        for name in names:
            if name.startswith(self._marker):
                path = f"{prefix}/{name}"
                if (stat := await client.persist(partial(client.exists, path))) is not None:
                    found.append(Created(path, stat))
        return found

    async def _remove(self) -> None:
        with suppress(KeeperError, ClientClosedError):
            for found in await self._find():
                with suppress(NoNodeError):
                    await self._client.persist(partial(self._client.delete, found))
