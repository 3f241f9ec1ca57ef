"""The blocking twins of :mod:`corral.recipes.membership`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.membership import Members as AsyncMembers
from corral.recipes.membership import Registration as AsyncRegistration
from corral.sync.client import Client
from corral.sync.lifetimes import Startable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.membership import Member, MemberEvent


__all__ = [
    "Members",
    "Registration",
]


class Members(Startable, of=AsyncMembers):
    """The members of a group, kept in memory. Reading needs no request.

        with Members(zk, "/services/web") as members:
            for member in members:
                print(member.name, member.data)
            for event in members.changes():
                ...

    Without a connection the list keeps its last state, and ``is_current`` is false. After the reconnection it reads
    the changes. Only ephemeral znodes are members. The order is by name.
    """

    _original: AsyncMembers

    def __init__(self, zk: Client, group: str) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncMembers, zk._original, group))

    @property
    def group(self) -> str:
        return self._original.group

    def start(self) -> Self:
        """Read the list and begin to follow it. ``with`` calls this. The group need not exist yet.

        Raises NoAuthError if the list may not be read.
        """
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop following the group. The list can still be read."""
        self._portal.leave(self._original.close)

    @property
    def is_current(self) -> bool:
        """Whether there is a connection and all reported changes are in the list."""
        return self._original.is_current

    def refresh(self) -> None:
        """Wait until the list has everything that happened before this call."""
        self._portal.call(self._original.refresh)

    def get(self, name: str) -> Member | None:
        """The member with this name; None if there is none."""
        return self._original.get(name)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._portal.run(list, self._original))

    def __len__(self) -> int:
        return self._portal.run(self._original.__len__)

    def __contains__(self, name: object) -> bool:
        return name in self._original

    def on_change(self, callback: Callable[[MemberEvent], object]) -> None:
        """Call ``callback`` with each event from now on, after the list has changed."""
        self._portal.run(self._original.on_change, self._portal.callback(callback))

    def off_change(self, callback: Callable[[MemberEvent], object]) -> None:
        """Stop calling ``callback``."""
        self._portal.run(self._original.off_change, self._portal.callback(callback))

    def changes(self) -> Iterator[MemberEvent]:
        """Each event from now on. Ends when this list or the client is closed."""
        return self._portal.iterate(self._original.changes)

    def wait_for(self, condition: Callable[[Members], bool]) -> None:
        """Wait until ``condition`` is true for the list: ``members.wait_for(lambda members: len(members) >= 3)``.

        Raises ClientClosedError if this list or the client is closed before.
        """
        self._portal.call(self._original.wait_for, self._portal.in_place(condition))


class Registration(Startable, of=AsyncRegistration):
    """Keeps a member registered, from start to close.

        with Registration(zk, "/services/web", "web-1", b"10.0.0.5:8080") as member:
            ...
            member.update(b"10.0.0.5:8081")

    If the session is lost or the znode is deleted, the member is registered again at once, with its newest data. If
    the name belongs to another session, this object waits until that znode is gone. After a crash it may be the
    last session of the same process, until it expires.
    """

    _original: AsyncRegistration

    def __init__(
        self, zk: Client, group: str, name: str, data: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL
    ) -> None:
        """Prepare it; nothing is sent yet. A missing group is created with the same ``acl``."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncRegistration, zk._original, group, name, data, acl=acl))

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def name(self) -> str:
        return self._original.name

    def start(self) -> Self:
        """Register. ``with`` calls this. Waits while another session has the name.

        Raises the error of the service, such as NoAuthError. A cancelled call leaves nothing behind.
        """
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Leave the group. Without a connection this waits for one until the session has ended."""
        self._portal.leave(self._original.close)

    @property
    def is_registered(self) -> bool:
        """Whether it is registered, in a session that has not ended as far as the client knows."""
        return self._original.is_registered

    @property
    def zxid(self) -> int:
        """The transaction that registered it; -1 before. It is larger after each new registration."""
        return self._original.zxid

    @property
    def data(self) -> bytes:
        """The newest data, which may not have been written yet."""
        return self._original.data

    def registered(self) -> None:
        """Wait until it is registered, also after the loss of a session."""
        self._portal.call(self._original.registered)

    def update(self, data: bytes) -> None:
        """Change the data. Returns when it is written. If the call is cancelled, the data is written all the same."""
        self._portal.call(self._original.update, data)
