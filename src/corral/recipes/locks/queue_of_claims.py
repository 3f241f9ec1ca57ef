"""A queue of claims: the children of a directory, in the order of the numbers at the end of their names.

Each contender creates an ephemeral sequential znode, its *claim*, and watches only the nearest earlier claim that is in
its way. So the end of a claim wakes one contender, not all. The names are those of kazoo and Curator, so that the
contenders of all three respect each other.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable


class Dialect(NamedTuple):
    """The names that a client library gives to its znodes."""

    lock: str
    read: str
    write: str
    latch: str
    semaphore_queue: str
    """The directory in which contenders for a permit wait, relative to the semaphore's path."""
    semaphore_leases: str
    """The directory of the permits in use, relative to the semaphore's path."""


KAZOO: Final = Dialect("__lock__", "__rlock__", "__lock__", "__lock__", "-__lock__", "")
CURATOR: Final = Dialect("lock-", "__READ__", "__WRIT__", "latch-", "/locks", "/leases")

_CLAIM: Final = re.compile(
    r"(__lock__|lock-|__WRIT__|latch-|(?P<shared>__rlock__|__READ__))(?P<number>\d{10}|-\d{9,10})$"
)
_MARKER: Final = re.compile(r"_c_[0-9a-f]{32}-")
_COUNTER_MASK: Final = (1 << 32) - 1
_HALF: Final = 1 << 31


class _Claim(NamedTuple):
    number: int
    is_shared: bool


def _parse(name: str) -> _Claim | None:
    match = _CLAIM.search(name)
    return _Claim(int(match["number"]), match["shared"] is not None) if match else None


def _distance(first: int, second: int) -> int:
    """The number of claims from ``first`` to ``second``. The counter has 32 bits, and starts again after the last
    number."""
    distance = (second - first) & _COUNTER_MASK
    return distance if distance < _HALF else distance - _COUNTER_MASK - 1


def blocker_of(own: str, names: Iterable[str], *, shared: bool) -> str | None:
    """The nearest earlier claim that is in the way of ``own``; None if there is none. Shared claims are not in each
    other's way."""
    own_claim = _parse(own)
    if own_claim is None:
        raise ValueError(f"{own!r} is not the name of a claim")
    nearest: str | None = None
    least = _HALF
    for name in names:
        claim = _parse(name)
        if claim is None or (shared and claim.is_shared):
            continue
        distance = _distance(claim.number, own_claim.number)
        if 0 < distance < least:
            nearest, least = name, distance
    return nearest


def strays_of(own: str, names: Iterable[str]) -> list[str]:
    """Other claims of the same attempt: its creation may have been repeated although it was successful."""
    marker = _MARKER.match(own)
    if marker is None:
        return []
    return [name for name in names if name != own and name.startswith(marker.group())]


def in_order(names: Iterable[str]) -> list[str]:
    """The claims among ``names``, in order."""
    claims = [(name, claim) for name in names if (claim := _parse(name)) is not None]
    if not claims:
        return []
    reference = claims[0][1].number
    return [name for name, claim in sorted(claims, key=lambda each: _distance(reference, each[1].number))]


def as_shared(own: str, dialect: Dialect) -> str:
    """The name of a shared claim that has the place of the exclusive claim ``own``."""
    match = _CLAIM.search(own)
    if match is None:
        raise ValueError(f"{own!r} is not the name of a claim")
    return own[: match.start()] + dialect.read + match["number"]
