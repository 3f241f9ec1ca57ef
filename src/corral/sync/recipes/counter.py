"""The blocking twins of :mod:`corral.recipes.counter`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

from corral.recipes.counter import AtomicBytes as AsyncAtomicBytes
from corral.recipes.counter import AtomicFloat as AsyncAtomicFloat
from corral.recipes.counter import AtomicValue as AsyncAtomicValue
from corral.recipes.counter import Counter as AsyncCounter
from corral.recipes.counter import Layout
from corral.sync.client import Client
from corral.sync.lifetimes import Closable

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.recipes.counter import Change, Reading

_T = TypeVar("_T")

__all__ = [
    "AtomicBytes",
    "AtomicFloat",
    "AtomicValue",
    "Counter",
]


class AtomicValue(Closable, Generic[_T], of=AsyncAtomicValue):
    """A value that is changed by compare-and-set, with the version of its znode.

    All changes are made exactly once, even if the connection is lost. If the session ends while a request is in
    flight, ConnectionLoss is raised: the change may or may not have been made. The same is true after a
    cancellation.
    """

    _original: AsyncAtomicValue[_T]

    def __init__(self, zk: Client, path: str, start: _T) -> None:
        """Prepare it; nothing is sent. The first change creates the znode; until then the value is ``start``."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncAtomicValue, zk._original, path, start))

    @property
    def path(self) -> str:
        return self._original.path

    def close(self) -> None:
        """Delete this object's receipts. The value stays. Without this call, the receipts end with the session."""
        self._portal.leave(self._original.close)

    def get(self) -> Reading[_T]:
        """Read the value from the client's server. Raises ValueError if the data is not such a value."""
        return self._portal.call(self._original.get)

    def set(self, value: _T) -> Change[_T]:
        """Replace the value. The result has the old one, too."""
        return self._portal.call(self._original.set, value)

    def compare_and_set(self, expected: _T, value: _T) -> Change[_T] | None:
        """Replace the value if it is ``expected``. Returns None if it is not."""
        return self._portal.call(self._original.compare_and_set, expected, value)

    def update(self, function: Callable[[_T], _T]) -> Change[_T]:
        """Replace the value by the result of ``function(value)``.

        If another client is faster, the function is called again with the newer value, so it should have no other
        effects. If it raises an exception, nothing is changed.
        """
        return self._portal.call(self._original.update, function)


class AtomicBytes(AtomicValue[bytes], of=AsyncAtomicBytes):
    """Any bytes."""

    _original: AsyncAtomicBytes

    def __init__(self, zk: Client, path: str) -> None:
        """Prepare it; nothing is sent. The value is empty until it is set."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncAtomicBytes, zk._original, path))


class AtomicFloat(AtomicValue[float], of=AsyncAtomicFloat):
    """A floating-point number, in the format of kazoo's Counter."""

    _original: AsyncAtomicFloat

    def __init__(self, zk: Client, path: str, start: float = 0.0) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncAtomicFloat, zk._original, path, start))

    def add(self, amount: float) -> Change[float]:
        """Add ``amount``, which may be negative."""
        return self._portal.call(self._original.add, amount)


class Counter(AtomicValue[int], of=AsyncCounter):
    """A whole number::

    counter = corral.sync.recipes.Counter(zk, "/visits")
    change = counter.add()
    print(change.before, change.after)
    """

    _original: AsyncCounter

    def __init__(self, zk: Client, path: str, start: int = 0, *, layout: Layout = Layout.DECIMAL) -> None:
        """Prepare it; nothing is sent. All clients of the counter must use the same ``layout``."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncCounter, zk._original, path, start, layout=layout))

    def add(self, amount: int = 1) -> Change[int]:
        """Add ``amount``, which may be negative. Raises ValueError if the result does not fit into the layout."""
        return self._portal.call(self._original.add, amount)
