"""The blocking twins of :mod:`corral.recipes.configuration`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

from corral.client import DEFAULT_ACL
from corral.recipes.configuration import HISTORY
from corral.recipes.configuration import Configuration as AsyncConfiguration
from corral.sync.client import Client
from corral.sync.lifetimes import Startable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.codecs import Codec
    from corral.recipes.configuration import ConfigurationChange, Revision

_T = TypeVar("_T")

__all__ = [
    "Configuration",
]


class Configuration(Startable, Generic[_T], of=AsyncConfiguration):
    """A configuration object that every process has in memory, and that any process can publish.

        with Configuration(zk, "/config/web", DataclassCodec(Limits), validate=check) as limits:
            limits.value.requests_per_second
            for change in limits.changes():
                ...

    A running process uses each valid value as soon as its watch fires, and keeps it after lost connections and
    sessions. An invalid value never replaces a valid one; there is a change of the kind REJECTED. A process that
    starts while the current value is invalid uses the newest valid one of the history, or else ``default``.

    :meth:`publish` validates the value first. A transaction then writes the value and its history entry together.
    :meth:`publish`, :meth:`rollback` and :meth:`history` work without :meth:`start`, and continue after lost
    connections and sessions. If a publication is cancelled, it may or may not have been done.
    """

    _original: AsyncConfiguration[_T]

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
        portal = zk._portal
        self._stand_for(
            portal,
            portal.run(
                AsyncConfiguration,
                zk._original,
                path,
                codec,
                validate=validate,
                default=default,
                history=history,
                author=author,
                acl=acl,
            ),
        )

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def author(self) -> str:
        return self._original.author

    @property
    def rejected(self) -> Exception | None:
        """Why this process does not use the published value; None if it does."""
        return self._original.rejected

    def start(self) -> Self:
        """Read the configuration and begin to watch it. ``with`` calls this.

        Raises:
            NoNodeError: nothing has been published, and there is no default.
            InvalidConfigurationError: nothing valid has been published, and there is no default.
        """
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop watching it. The value can still be read."""
        self._portal.leave(self._original.close)

    @property
    def value(self) -> _T:
        """The value in use."""
        return self._original.value

    @property
    def version(self) -> int | None:
        """The version of the value; None for the default."""
        return self._original.version

    @property
    def zxid(self) -> int:
        """The transaction that has set the value; -1 for the default."""
        return self._original.zxid

    def refresh(self) -> None:
        """Wait until everything that was published before this call is in use, or rejected."""
        self._portal.call(self._original.refresh)

    def on_change(self, callback: Callable[[ConfigurationChange[_T]], object]) -> None:
        """Call ``callback`` with each change, after the value is in use."""
        self._portal.run(self._original.on_change, self._portal.callback(callback))

    def off_change(self, callback: Callable[[ConfigurationChange[_T]], object]) -> None:
        """Stop calling ``callback``."""
        self._portal.run(self._original.off_change, self._portal.callback(callback))

    def changes(self) -> Iterator[ConfigurationChange[_T]]:
        """Each change from now on. A slow reader gets only the newest change of each kind.

        Ends when the configuration or the client is closed.
        """
        return self._portal.iterate(self._original.changes)

    def publish(self, value: _T, *, version: int | None = None, note: str = "") -> int:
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
        return self._portal.call(self._original.publish, value, version=version, note=note)

    def initialise(self, value: _T, *, note: str = "") -> bool:
        """Publish ``value`` if nothing has been published. Returns whether this call has published it."""
        return self._portal.call(self._original.initialise, value, note=note)

    def rollback(self, to: int, *, version: int | None = None, note: str = "") -> int:
        """Publish the value of version ``to`` again. Returns the new version. The value is validated again.

        Raises:
            LookupError: ``to`` is not in the history.
            InvalidConfigurationError, BadVersionError: as :meth:`publish`.
        """
        return self._portal.call(self._original.rollback, to, version=version, note=note)

    def history(self) -> list[Revision[_T]]:
        """The versions that are kept, the oldest first. Empty if nothing has been published."""
        return self._portal.call(self._original.history)
