"""A lease: exclusive use for a fixed time, even if the holder has no session or does not run.

A lease is a persistent znode with the holder and the end of the lease, by the clock of the service's leader. It is
changed only under a lock. kazoo's leases have the same format, and respect these by the clocks of their own machines.
"""

from __future__ import annotations

import asyncio
import json
import math
import socket
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.client import DEFAULT_ACL, Created, NoNodeError, SessionExpired, Stat, TransactionError
from corral.client.kazoo_hints import warn_of_truth, with_kazoo_hints
from corral.recipes.locks.lock import Lock
from corral.recipes.ownership import OwnershipLostError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl, Client
    from corral.recipes.ownership import Held

_FORMAT: Final = "%Y-%m-%dT%H:%M:%S"
_VERSION: Final = 1


class _Entry(NamedTuple):
    holder: str
    end_ms: float
    """In ms since 1970, by the leader's clock. Infinite for an entry of another format version."""

    @classmethod
    def decode(cls, data: bytes) -> _Entry:
        entry: dict[str, Any] = json.loads(data)
        if entry["version"] != _VERSION:
            return cls("", math.inf)
        if "end_ms" in entry:
            return cls(entry["holder"], entry["end_ms"])
        return cls(entry["holder"], datetime.strptime(entry["end"], _FORMAT).replace(tzinfo=UTC).timestamp() * 1000)

    def encode(self) -> bytes:
        # kazoo uses whole seconds, so the lease lasts a little longer for its clients.
        end = datetime.fromtimestamp(self.end_ms / 1000, UTC) + timedelta(milliseconds=999)
        entry = {"version": _VERSION, "holder": self.holder, "end": end.strftime(_FORMAT), "end_ms": self.end_ms}
        return json.dumps(entry).encode()


@with_kazoo_hints
class Lease:
    """Exclusive use of ``path`` for ``duration`` seconds, for the holder called ``identifier``::

        lease = Lease(zk, "/leases/nightly", duration=4200)
        if await lease.take():
            ...                              # until lease.remaining is 0; take() again renews it

    Args:
        client: the client.
        path: the directory of the lease. It is created if necessary, and stays.
        duration: seconds.
        identifier: the name of the holder, which must stay the same after a restart; by default the host name.
        acl: for all znodes that are created.
    """

    def __init__(
        self,
        client: Client,
        path: str,
        duration: float,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        if isinstance(duration, timedelta):  # type: ignore[unreachable]
            raise TypeError("duration is in seconds: use Lease(zk, path, duration.total_seconds()).take()")
        if not 0 < duration < math.inf:
            raise ValueError(f"duration={duration!r} is not a positive number of seconds")
        self.client = client
        self.path = path
        self.duration = duration
        self.identifier: str = identifier if identifier is not None else socket.gethostname()
        self.token: int | None = None
        """The fencing token of the last successful :meth:`take`. It is larger than those of all earlier holders."""
        self._lock = Lock(client, path, self.identifier, acl=acl)
        self._acl = acl
        self._entry_path = f"{path.rstrip('/')}/lease_holder"
        self._ends_at = -math.inf

    def __repr__(self) -> str:
        return f"<Lease {self.path} {self.identifier} {self.remaining:.1f} s>"

    def __bool__(self) -> bool:
        """Return True, with a warning unless it was taken: a lease of kazoo is true only for its holder."""
        if self._ends_at == -math.inf:
            warn_of_truth(f"{self.path}: a Lease is true even if it is not taken; use `if lease.take():`")
        return True

    @property
    def remaining(self) -> float:
        """The remaining seconds; 0 if this holder does not have the lease."""
        return max(0.0, self._ends_at - asyncio.get_running_loop().time())

    async def take(self) -> bool:
        """Take or renew the lease for the whole duration. Returns False if another holder has it.

        Without a connection this waits for one. If the call is cancelled, the lease may have been taken all the same.
        Raises ValueError if the data is not a lease.
        """
        while True:
            try:
                async with self._lock.hold() as held:
                    return await self.client.persist(lambda: self._take(held))
            except (OwnershipLostError, SessionExpired):
                # Another client may have had the lock in between: look again.
                continue

    async def release(self) -> None:
        """End the lease early. Does nothing if another holder has it. Raises as :meth:`take`."""
        self._ends_at = -math.inf
        while True:
            try:
                async with self._lock.hold() as held:
                    return await self.client.persist(lambda: self._release(held))
            except (OwnershipLostError, SessionExpired):
                continue

    async def holder(self) -> str | None:
        """The identifier of the current or last holder; None after a release."""
        entry, _ = await self._read()
        return entry.holder if entry is not None else None

    async def _read(self) -> tuple[_Entry | None, Stat | None]:
        try:
            znode = await self.client.get(self._entry_path)
        except NoNodeError:
            return None, None
        try:
            return _Entry.decode(znode.data), znode.stat
        except (ValueError, KeyError, TypeError) as error:
            raise ValueError(f"{self._entry_path} is not a lease: {znode.data[:80]!r}") from error

    async def _take(self, held: Held) -> bool:
        asked_at = asyncio.get_running_loop().time()
        now_ms = await self._leaders_time(held)
        entry, stat = await self._read()
        if entry is not None and entry.holder != self.identifier and entry.end_ms > now_ms:
            return False
        data = _Entry(self.identifier, now_ms + self.duration * 1000).encode()
        try:
            async with self.client.transaction() as transaction:
                transaction.check(held.path)
                if stat is None:
                    transaction.create(self._entry_path, data, acl=self._acl)
                else:
                    transaction.set(self._entry_path, data, version=stat.version)
        except TransactionError as error:
            raise _lost_or(error, held) from error
        done = transaction.results[1]
        assert isinstance(done, Created | Stat)
        self.token = done.zxid if isinstance(done, Created) else done.mzxid
        self._ends_at = asked_at + self.duration
        return True

    async def _release(self, held: Held) -> None:
        entry, _ = await self._read()
        if entry is None or entry.holder != self.identifier:
            return
        try:
            async with self.client.transaction() as transaction:
                transaction.check(held.path)
                transaction.delete(self._entry_path)
        except TransactionError as error:
            raise _lost_or(error, held) from error

    async def _leaders_time(self, held: Held) -> int:
        """The leader's time in ms since 1970. It is read from a write to the claim on the lock."""
        try:
            return (await self.client.set(held.path, self.identifier.encode())).mtime
        except NoNodeError as error:
            raise OwnershipLostError(f"{held.path} is gone") from error


def _lost_or(error: TransactionError, held: Held) -> Exception:
    """The exception for a failed transaction: the lock was lost if its claim was the missing znode."""
    return OwnershipLostError(f"{held.path} is gone") if error.index == 0 else error
