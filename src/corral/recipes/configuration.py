"""Typed configuration in a znode, with its history.

The newest value is the data of ``path``, encoded by the codec. Any other client can read it and set it.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar, cast

from corral.client import DEFAULT_ACL
from corral.client.errors import NodeExistsError, NoNodeError
from corral.client.lifetimes import Startable
from corral.client.streams import Publisher
from corral.recipes.history import History
from corral.recipes.retry import Reconciler, retry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence
    from typing import Self

    from corral.client import Acl, Client, Znode
    from corral.recipes.codecs import Codec
    from corral.recipes.history import Entry

_T = TypeVar("_T")

HISTORY: Final = 20
"""The number of versions that are kept by default."""

log = logging.getLogger("corral.recipes")


class InvalidConfigurationError(ValueError):
    """The codec or the validation refuses a value. ``__cause__`` is its exception."""


@dataclass(frozen=True, slots=True)
class Revision(Generic[_T]):
    """One version in the history."""

    version: int
    data: bytes
    value: _T | None
    """None if the value cannot be decoded or is not valid; ``error`` then says why."""
    error: Exception | None
    zxid: int
    """The transaction that published it. If another client had set the value: the transaction that added it to the
    history."""
    published: datetime
    author: str
    """The publisher. Empty for a value that another client had set, and the next publisher has added to the history."""
    note: str


class ConfigurationChangeKind(Enum):
    """What happened to a configuration."""

    PUBLISHED = "published"
    """There is a new value, and this process uses it."""
    REJECTED = "rejected"
    """A new value is not valid. This process keeps the previous one."""
    REMOVED = "removed"
    """The znode was deleted. This process keeps the previous value."""


@dataclass(frozen=True, slots=True)
class ConfigurationChange(Generic[_T]):
    """What happened, and the value in use since then."""

    kind: ConfigurationChangeKind
    version: int | None
    """The version that was published or rejected; None for a removal."""
    value: _T
    previous: _T
    """The value in use before."""
    error: Exception | None = None
    """Why the new value was rejected."""


class _InForce(NamedTuple):
    value: Any
    version: int | None
    zxid: int


class Configuration(Startable, Generic[_T]):
    """A configuration object that every process has in memory, and that any process can publish.

        async with Configuration(zk, "/config/web", DataclassCodec(Limits), validate=check) as limits:
            limits.value.requests_per_second
            async for change in limits.changes():
                ...

    A running process uses each valid value as soon as its watch fires, and keeps it after lost connections and
    sessions. An invalid value never replaces a valid one; there is a change of the kind REJECTED. A process that starts
    while the current value is invalid uses the newest valid one of the history, or else ``default``.

    :meth:`publish` validates the value first. A transaction then writes the value and its history entry together.
    :meth:`publish`, :meth:`rollback` and :meth:`history` work without :meth:`start`, and continue after lost
    connections and sessions. If a publication is cancelled, it may or may not have been done.
    """

    def __init__(
        self,
        zk: Client,
        path: str,
        codec: Codec[_T],
        *,
        validate: Callable[[_T], object] | None = None,
        default: _T | None = None,
        history: int = HISTORY,
        author: str = "",
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            path: the znode. The first publication creates it and its parents.
            codec: converts the object to data and back; see :mod:`corral.recipes.codecs`.
            validate: raises an exception for a value that must not be used.
            default: the value in use while nothing valid has been published. None: :meth:`start` raises an exception
                then.
            history: the number of versions that are kept, the current one included.
            author: the name in the history for what this process publishes.
            acl: for all znodes that are created.
        """
        zk.check_path(path)
        if history < 1:
            raise ValueError(f"history={history} is not positive: the current version is always kept")
        if path == "/":
            raise ValueError("a configuration needs a znode of its own, not /")
        self._zk = zk
        self.path = path
        self._codec = codec
        self._validate = validate
        self._default = default
        self._history = History(zk, path, history, acl)
        self.author = author
        self._in_force: _InForce | None = None
        self._seen_zxid: int | None = None
        self.rejected: Exception | None = None
        """Why this process does not use the published value; None if it does."""
        self._changes: Publisher[ConfigurationChange[_T]] = Publisher(self)
        self._reconciler = Reconciler(zk, self._read, f"configuration {path}", self._changes.end)
        self._watch = zk.watch(path, callback=self._reconciler.wake)

    def __repr__(self) -> str:
        version = self._in_force.version if self._in_force is not None else None
        return f"<Configuration {self.path}, version {version} in force>"

    # Life

    async def start(self) -> Self:
        """Read the configuration and begin to watch it. ``async with`` calls this.

        Raises:
            NoNodeError: nothing has been published, and there is no default.
            InvalidConfigurationError: nothing valid has been published, and there is no default.
        """
        try:
            if self._default is not None:
                self._check(self._default)
            await self._reconciler.start(lambda: self._in_force is not None)
        except BaseException:
            await self._watch.close()
            raise
        return self

    async def close(self) -> None:
        """Stop watching it. The value can still be read."""
        await self._reconciler.close()
        await self._watch.close()

    # Reading

    @property
    def value(self) -> _T:
        """The value in use."""
        return cast("_T", self._expect().value)

    @property
    def version(self) -> int | None:
        """The version of the value; None for the default."""
        return self._expect().version

    @property
    def zxid(self) -> int:
        """The transaction that has set the value; -1 for the default."""
        return self._expect().zxid

    def _expect(self) -> _InForce:
        if self._in_force is None:
            raise RuntimeError(f"configuration {self.path}: not started")
        return self._in_force

    async def refresh(self) -> None:
        """Wait until everything that was published before this call is in use, or rejected."""
        await retry(self._zk, lambda: self._zk.sync(self.path))
        await self._reconciler.run_step()

    # Changes

    def on_change(self, callback: Callable[[ConfigurationChange[_T]], object]) -> None:
        """Call ``callback`` with each change, after the value is in use."""
        self._changes.add(callback)

    def off_change(self, callback: Callable[[ConfigurationChange[_T]], object]) -> None:
        """Stop calling ``callback``."""
        self._changes.remove(callback)

    def changes(self) -> AsyncIterator[ConfigurationChange[_T]]:
        """Each change from now on. A slow reader gets only the newest change of each kind.

        Ends when the configuration or the client is closed.
        """
        changes = self._changes.stream(lambda change: change.kind)
        if not self._reconciler.is_running:
            changes.end()
        return changes

    # Following

    async def _read(self) -> None:
        await self._watch.start()
        try:
            znode = await self._zk.get(self.path)
        except NoNodeError as error:
            if self._in_force is None:
                if self._default is None:
                    raise NoNodeError(f"configuration {self.path}: nothing has been published") from error
                self._in_force = _InForce(self._default, None, -1)
            elif self._seen_zxid is not None:
                value = self.value
                self._changes.publish(ConfigurationChange(ConfigurationChangeKind.REMOVED, None, value, value))
            self._seen_zxid = None
            return
        if znode.stat.mzxid != self._seen_zxid:
            await self._take(znode)
            self._seen_zxid = znode.stat.mzxid

    async def _take(self, znode: Znode) -> None:
        version, zxid = znode.stat.version, znode.stat.mzxid
        try:
            value = self._parse(znode.data)
        except InvalidConfigurationError as error:
            log.error("configuration %s: version %d is not used: %s", self.path, version, error)  # noqa: TRY400
            await self._reject(version, error)
            return
        self.rejected = None
        previous, self._in_force = self._in_force, _InForce(value, version, zxid)
        if previous is not None:
            self._changes.publish(
                ConfigurationChange(ConfigurationChangeKind.PUBLISHED, version, value, previous.value)
            )

    async def _reject(self, version: int, error: InvalidConfigurationError) -> None:
        if self._in_force is None:
            fallback = await self._newest_valid()
            if fallback is None and self._default is None:
                raise error
            self._in_force = fallback or _InForce(self._default, None, -1)
        self.rejected = error
        self._changes.publish(
            ConfigurationChange(ConfigurationChangeKind.REJECTED, version, self.value, self.value, error)
        )

    async def _newest_valid(self) -> _InForce | None:
        for revision in reversed(await self._revisions()):
            if revision.error is None:
                return _InForce(revision.value, revision.version, revision.zxid)
        return None

    # Validity

    def _check(self, value: _T) -> bytes:
        try:
            data = self._codec.encode(value)
            if self._validate is not None:
                self._validate(value)
        except Exception as error:
            raise InvalidConfigurationError(f"configuration {self.path}: {error}") from error
        return data

    def _parse(self, data: bytes) -> _T:
        try:
            value = self._codec.decode(data)
            if self._validate is not None:
                self._validate(value)
        except Exception as error:
            raise InvalidConfigurationError(f"configuration {self.path}: {error}") from error
        return value

    # Publishing

    async def publish(self, value: _T, *, version: int | None = None, note: str = "") -> int:
        """Publish ``value``, so that all processes use it. Returns its version.

        Args:
            version: publish only if this is the current version; None: always. The first version is 0.
            note: a text for the history.

        Raises:
            InvalidConfigurationError: the value is not valid; nothing was sent.
            BadVersionError: another version is current; nothing has been published.
            NoNodeError: a version was given, and nothing has been published yet.
            RequestTooLargeError: the value and its history entry together exceed a request (about 1 MB).
        """
        data = self._check(value)
        return await self._history.publish(data, version=version, author=self.author, note=note)

    async def initialise(self, value: _T, *, note: str = "") -> bool:
        """Publish ``value`` if nothing has been published. Returns whether this call has published it."""
        data = self._check(value)
        try:
            await self._history.publish(data, version=None, author=self.author, note=note, must_be_new=True)
        except NodeExistsError:
            return False
        return True

    async def rollback(self, to: int, *, version: int | None = None, note: str = "") -> int:
        """Publish the value of version ``to`` again. Returns the new version. The value is validated again.

        Raises:
            LookupError: ``to`` is not in the history.
            InvalidConfigurationError, BadVersionError: as :meth:`publish`.
        """
        revision = next((each for each in await self.history() if each.version == to), None)
        if revision is None:
            raise LookupError(f"configuration {self.path}: version {to} is not in the history")
        if revision.error is not None:
            raise revision.error
        note = note or f"rollback to {to}"
        return await self._history.publish(revision.data, version=version, author=self.author, note=note)

    # History

    async def history(self) -> list[Revision[_T]]:
        """The versions that are kept, the oldest first. Empty if nothing has been published."""
        return await retry(self._zk, self._revisions)

    async def _revisions(self) -> list[Revision[_T]]:
        return [self._revision(entry) for entry in await self._history.entries()]

    def _revision(self, entry: Entry) -> Revision[_T]:
        value: _T | None = None
        error: Exception | None = None
        try:
            value = self._parse(entry.data)
        except InvalidConfigurationError as invalid:
            error = invalid
        published = datetime.fromtimestamp(entry.stat.ctime / 1000, UTC)
        return Revision(entry.version, entry.data, value, error, entry.stat.czxid, published, entry.author, entry.note)
