"""Conditions on a znode, as the shell's command ``find`` has them."""

from __future__ import annotations

import operator
import re
from dataclasses import dataclass
from fnmatch import translate
from typing import TYPE_CHECKING, Final

from corral.jute.owner import OwnerKind
from corral.subtrees.errors import SubtreeError

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.subtrees.reading import Node

_AMOUNT: Final = re.compile(r"([+-]?)(\d+(?:\.\d+)?)([a-zA-Z]*)", re.ASCII)
_COMPARISONS: Final[dict[str, Callable[[float, float], bool]]] = {"+": operator.gt, "-": operator.lt, "": operator.eq}
_BYTES: Final = {"": 1, "b": 1, "k": 1024, "m": 1024**2}
_SECONDS: Final = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}
_MASK_64: Final = 2**64 - 1


@dataclass(frozen=True, slots=True)
class Bound:
    """A limit: ``+n`` is more than n, ``-n`` less than n, and ``n`` exactly n."""

    sign: str
    amount: float

    def holds(self, value: float) -> bool:
        """Whether ``value`` is within the limit."""
        return _COMPARISONS[self.sign](value, self.amount)


@dataclass(frozen=True, slots=True)
class Conditions:
    """Conditions that must all be true. None: no condition."""

    name: re.Pattern[str] | None = None
    """Matches the whole last part of the path."""
    path: re.Pattern[str] | None = None
    """Matches somewhere in the path."""
    data: re.Pattern[bytes] | None = None
    """Matches somewhere in the data."""
    kind: OwnerKind | None = None
    size: Bound | None = None
    """The number of bytes of data."""
    modified: Bound | None = None
    """The seconds since the data was set."""
    created: Bound | None = None
    """The seconds since the creation."""
    children: Bound | None = None
    owner: int | None = None
    """The session of an ephemeral znode, as an unsigned number."""

    def hold(self, node: Node, now: float) -> bool:
        """Whether all conditions are true for ``node``. ``now`` is in seconds since 1970."""
        stat = node.stat
        return (
            (self.name is None or self.name.match(node.path.rpartition("/")[2]) is not None)
            and (self.path is None or self.path.search(node.path) is not None)
            and (self.kind is None or stat.kind is self.kind)
            and (self.size is None or self.size.holds(stat.data_length))
            and (self.modified is None or self.modified.holds(now - stat.mtime / 1000))
            and (self.created is None or self.created.holds(now - stat.ctime / 1000))
            and (self.children is None or self.children.holds(stat.num_children))
            and (self.owner is None or self._is_owned(node))
            and (self.data is None or (node.data is not None and self.data.search(node.data) is not None))
        )

    def _is_owned(self, node: Node) -> bool:
        return node.stat.kind is OwnerKind.EPHEMERAL and node.stat.ephemeral_owner & _MASK_64 == self.owner


def parse_glob(text: str) -> re.Pattern[str]:
    """Parse a pattern with ``*``, ``?`` and ``[...]``, as for file names."""
    return re.compile(translate(text))


def parse_pattern(text: str) -> re.Pattern[str]:
    """Parse a regular expression. Raises SubtreeError."""
    try:
        return re.compile(text)
    except re.error as error:
        raise SubtreeError(f"{text!r} is not a regular expression: {error}") from None


def parse_bytes_pattern(text: str) -> re.Pattern[bytes]:
    """Parse a regular expression for bytes: text means UTF-8, and ``\\xff`` a byte. Raises SubtreeError."""
    try:
        return re.compile(text.encode(), re.DOTALL)
    except re.error as error:
        raise SubtreeError(f"{text!r} is not a regular expression: {error}") from None


def parse_kind(text: str) -> OwnerKind:
    """Parse ``persistent`` or ``ephemeral``. Raises SubtreeError."""
    known = (OwnerKind.PERSISTENT, OwnerKind.EPHEMERAL)
    for kind in known:
        if text == kind.value:
            return kind
    names = " or ".join(kind.value for kind in known)
    raise SubtreeError(f"kind {text!r} is not {names}: servers do not tell clients of other kinds")


def parse_owner(text: str) -> int:
    """Parse a session id in hexadecimal, with or without 0x, as servers print it. Raises SubtreeError."""
    try:
        return int(text, 16) & _MASK_64
    except ValueError:
        raise SubtreeError(f"{text!r} is not a session id: write it as 0x...") from None


def parse_size(text: str) -> Bound:
    """Parse a size: ``+100k`` is more than 100 KiB. Units: b, k, m. Raises SubtreeError."""
    return _bound(text, _BYTES, "a size such as +100k, -10 or 0")


def parse_age(text: str) -> Bound:
    """Parse an age: ``+2d`` is longer ago than two days. Units: s, m, h, d, w. Raises SubtreeError."""
    return _bound(text, _SECONDS, "an age such as +2d or -30m")


def _bound(text: str, units: dict[str, int], what: str) -> Bound:
    match = _AMOUNT.fullmatch(text)
    if match is None or match[3].lower() not in units:
        raise SubtreeError(f"{text!r} is not {what} (units: {', '.join(filter(None, units))})")
    return Bound(match[1], float(match[2]) * units[match[3].lower()])
