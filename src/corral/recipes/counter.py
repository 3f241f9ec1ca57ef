"""Values in one znode that many clients change at once. Every change uses the result of the one before.

The data has the format of kazoo's Counter, or of Curator's SharedCount and DistributedAtomicLong. Receipts (see
:mod:`corral.recipes.receipts`) are ephemeral children of the znode.
"""

from __future__ import annotations

import struct
from abc import abstractmethod
from enum import Enum
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from corral.client.errors import BadVersionError, NodeExistsError, NoNodeError, TransactionError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.lifetimes import Closable
from corral.recipes.receipts import Receipts
from corral.recipes.retry import retry

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.client import Client, Transaction

_T = TypeVar("_T")

_INT32: Final = struct.Struct(">i")
_INT64: Final = struct.Struct(">q")


class Reading(NamedTuple, Generic[_T]):
    """A value and its version."""

    value: _T
    version: int
    """The version of the znode; -1 if it does not exist yet."""


class Change(NamedTuple, Generic[_T]):
    """A change, with the value before and after it."""

    before: _T
    after: _T
    version: int
    """The version of the znode after this change."""
    zxid: int
    """The transaction. It is larger for each later change."""


@with_kazoo_hints
class AtomicValue(Closable, Generic[_T]):
    """A value that is changed by compare-and-set, with the version of its znode.

    All changes are made exactly once, even if the connection is lost. If the session ends while a request is in flight,
    ConnectionLoss is raised: the change may or may not have been made. The same is true after a cancellation.
    """

    def __init__(self, zk: Client, path: str, start: _T) -> None:
        """Prepare it; nothing is sent. The first change creates the znode; until then the value is ``start``."""
        zk.check_path(path)
        self._zk = zk
        self.path = path
        self._encode(start)
        self._start = start
        self._receipts = Receipts(zk, path)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    async def close(self) -> None:
        """Delete this object's receipts. The value stays. Without this call, the receipts end with the session."""
        await self._receipts.close()

    async def get(self) -> Reading[_T]:
        """Read the value from the client's server. Raises ValueError if the data is not such a value."""
        try:
            data, stat = await retry(self._zk, lambda: self._zk.get(self.path))
        except NoNodeError:
            return Reading(self._start, -1)
        if not data:
            # kazoo creates the znode of a new counter without data.
            return Reading(self._start, stat.version)
        try:
            return Reading(self._decode(data), stat.version)
        except ValueError as error:
            raise ValueError(f"{self.path}: {data[:40]!r} is not a value of {type(self).__name__}: {error}") from None

    async def set(self, value: _T) -> Change[_T]:
        """Replace the value. The result has the old one, too."""
        return await self.update(lambda _: value)

    async def compare_and_set(self, expected: _T, value: _T) -> Change[_T] | None:
        """Replace the value if it is ``expected``. Returns None if it is not."""
        self._encode(value)

        def decide(before: _T) -> _T:
            if before != expected:
                raise _UnexpectedError
            return value

        try:
            return await self.update(decide)
        except _UnexpectedError:
            return None

    async def update(self, function: Callable[[_T], _T]) -> Change[_T]:
        """Replace the value by the result of ``function(value)``.

        If another client is faster, the function is called again with the newer value, so it should have no other
        effects. If it raises an exception, nothing is changed.
        """
        while True:
            before, version = await self.get()
            data = self._encode(after := function(before))
            if version < 0:
                await self._create()
                continue
            try:
                zxid = await self._receipts.commit(self._setting(data, version))
            except TransactionError as error:
                if not isinstance(error.__cause__, (BadVersionError, NoNodeError)):
                    raise error.__cause__ or error from None
            else:
                return Change(before, after, version + 1, zxid)

    def _setting(self, data: bytes, version: int) -> Callable[[Transaction], None]:
        return lambda transaction: transaction.set(self.path, data, version=version)

    async def _create(self) -> None:
        async def create() -> None:
            try:
                await self._zk.create(self.path, self._encode(self._start), parents=True)
            except NodeExistsError:
                return

        await retry(self._zk, create)

    @abstractmethod
    def _encode(self, value: _T) -> bytes:
        """Encode a value. Raises TypeError or ValueError if it is not valid."""

    @abstractmethod
    def _decode(self, data: bytes) -> _T:
        """Decode data. Raises ValueError if it is not valid."""


class _UnexpectedError(Exception):
    """The value is not the expected one."""


class Layout(Enum):
    """The format of a counter in its znode."""

    DECIMAL = "decimal"
    """Any number of digits: kazoo's Counter."""
    INT32 = "int32"
    """Four bytes, big-endian: Curator's SharedCount and DistributedAtomicInteger."""
    INT64 = "int64"
    """Eight bytes, big-endian: Curator's DistributedAtomicLong."""


@with_kazoo_hints
class Counter(AtomicValue[int]):
    """A whole number::

    counter = corral.recipes.Counter(zk, "/visits")
    change = await counter.add()
    print(change.before, change.after)
    """

    def __init__(self, zk: Client, path: str, start: int = 0, *, layout: Layout = Layout.DECIMAL) -> None:
        """Prepare it; nothing is sent. All clients of the counter must use the same ``layout``."""
        self._layout = layout
        super().__init__(zk, path, start)

    async def add(self, amount: int = 1) -> Change[int]:
        """Add ``amount``, which may be negative. Raises ValueError if the result does not fit into the layout."""
        self._check(amount)
        return await self.update(lambda before: before + amount)

    def _check(self, value: int) -> None:
        if not isinstance(value, int) or isinstance(value, bool):
            raise TypeError(f"{self.path}: the value of a counter is an int, not {value!r}")

    def _encode(self, value: int) -> bytes:
        self._check(value)
        try:
            match self._layout:
                case Layout.INT32:
                    return _INT32.pack(value)
                case Layout.INT64:
                    return _INT64.pack(value)
                case _:
                    return b"%d" % value
        except struct.error:
            raise ValueError(f"{self.path}: {value} does not fit in {self._layout.value}") from None

    def _decode(self, data: bytes) -> int:
        if self._layout is Layout.DECIMAL:
            return int(data)
        number = _INT32 if self._layout is Layout.INT32 else _INT64
        if len(data) != number.size:
            raise ValueError(f"{len(data)} bytes")
        value: int = number.unpack(data)[0]
        return value


class AtomicFloat(AtomicValue[float]):
    """A floating-point number, in the format of kazoo's Counter."""

    def __init__(self, zk: Client, path: str, start: float = 0.0) -> None:
        super().__init__(zk, path, start)

    async def add(self, amount: float) -> Change[float]:
        """Add ``amount``, which may be negative."""
        self._encode(amount)
        return await self.update(lambda before: before + amount)

    def _encode(self, value: float) -> bytes:
        if not isinstance(value, (float, int)) or isinstance(value, bool):
            raise TypeError(f"{self.path}: a value is a float, not {value!r}")
        return repr(float(value)).encode()

    def _decode(self, data: bytes) -> float:
        return float(data)


class AtomicBytes(AtomicValue[bytes]):
    """Any bytes."""

    def __init__(self, zk: Client, path: str) -> None:
        """Prepare it; nothing is sent. The value is empty until it is set."""
        super().__init__(zk, path, b"")

    def _encode(self, value: bytes) -> bytes:
        if not isinstance(value, bytes):
            raise TypeError(f"{self.path}: a value is bytes, not {value!r}")
        return value

    def _decode(self, data: bytes) -> bytes:
        return data
