"""The methods of the client that encode and send raw requests. Version 0.1.0 exports them; few programs need them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.client.operations.requests import Requests
    from corral.client.results import Acl
    from corral.client.session.calls import Call
    from corral.client.watches import Lasting, WatchEvent

_T = TypeVar("_T")


class LowLevel:
    """Forwards to :class:`~corral.client.operations.requests.Requests` and its encoder; see there for arguments."""

    _requests: Requests

    def key(self, path: str) -> bytes:
        """The full path on the server, encoded. Raises BadArgumentsError if ``path`` is not a valid path."""
        return self._requests.encode.key(path)

    def shown(self, path: str) -> str:
        """A path on the server without the chroot."""
        return self._requests.encode.shown(path)

    def encode_create(
        self,
        path: str,
        data: bytes,
        *,
        acl: Sequence[Acl],
        ephemeral: bool,
        sequential: bool,
        container: bool,
        ttl: float | None,
    ) -> tuple[int, bytes]:
        """The operation code and the body of a create request."""
        return self._requests.encode.create(
            path, data, acl=acl, ephemeral=ephemeral, sequential=sequential, container=container, ttl=ttl
        )

    def encode_set(self, path: str, data: bytes, version: int | None) -> bytes:
        """The body of a setData request."""
        return self._requests.encode.set(path, data, version)

    def encode_versioned(self, path: str, version: int | None) -> bytes:
        """The body of a delete or check request."""
        return self._requests.encode.versioned(path, version)

    def submit(
        self,
        code: int,
        body: bytes,
        decode: Callable[[bytes, int, int], _T],
        path: str,
        *,
        repeatable: bool,
        answered: Callable[[int], None] | None = None,
        linearizable: bool = False,
    ) -> asyncio.Future[_T]:
        """Send an encoded request."""
        return self._requests.submit(
            code, body, decode, path, repeatable=repeatable, answered=answered, linearizable=linearizable
        )

    def future(self) -> asyncio.Future[Any]:
        """A future for the result of a request."""
        return self._requests.future()

    def send(self, call: Call) -> None:
        """Send a request, or queue it until there is a connection."""
        self._requests.send(call)

    def forget_watch(
        self, key: str, path: str, table: Lasting, callback: Callable[[WatchEvent], object]
    ) -> asyncio.Future[None] | None:
        """Remove a callback of ``add_watch``. Returns the server's response, or None if the server is not asked."""
        return self._requests.remove_watch(path, table, callback)

    async def drop_watch(self, key: str, path: str, table: Lasting, callback: Callable[[WatchEvent], object]) -> None:
        """Remove a callback of ``add_watch``, and wait for the server's response."""
        removal = self.forget_watch(key, path, table, callback)
        if removal is not None:
            await asyncio.wait([removal])
