"""Quotas: limits of subtrees, and what the subtrees use. They are znodes below ``/zookeeper/quota``, as Apache's tools
write them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.client import NULL
from corral.client.errors import NodeExistsError, NoNodeError
from corral.subtrees.errors import SubtreeError

if TYPE_CHECKING:
    from corral.client import Client

QUOTA: Final = "/zookeeper/quota"
_LIMITS: Final = "zookeeper_limits"
_USAGE: Final = "zookeeper_stats"
LIMITS: Final = ("count", "bytes", "countHardLimit", "byteHardLimit")
"""The names of the limits in the data. The first two only warn."""


@dataclass(slots=True)
class Track:
    """Limits or usage: numbers by name; -1 is unset (source: StatsTrack)."""

    numbers: dict[str, int] = field(default_factory=dict)

    @classmethod
    def parse(cls, data: bytes, path: str) -> Track:
        """Parse the data of a znode. Raises SubtreeError if it is not valid."""
        track = cls()
        for pair in data.decode("utf-8", "replace").replace(";", ",").split(","):
            name, equals, value = pair.partition("=")
            if not pair:
                continue
            try:
                # Old readers need the ``=`` after the second number.
                track.numbers[name] = int(value.partition("=")[0] or "-1")
            except ValueError:
                raise SubtreeError(f"{path}: {pair!r} is not a limit") from None
            if not equals:
                raise SubtreeError(f"{path}: {pair!r} is not a limit")
        return track

    def __str__(self) -> str:
        """The stored text: first count and bytes, then an ``=`` that makes old readers ignore the rest."""
        more = "".join(f";{name}={self.numbers[name]}" for name in sorted(self.numbers.keys() - {"count", "bytes"}))
        return f"count={self['count']},bytes={self['bytes']}{f'={more}' if more else ''}"

    def __getitem__(self, name: str) -> int:
        return self.numbers.get(name, -1)

    def encode(self) -> bytes:
        """The data of the znode."""
        return str(self).encode()


def limits_path(path: str) -> str:
    """The znode with the limits of a subtree."""
    return f"{QUOTA}{path}/{_LIMITS}"


def usage_path(path: str) -> str:
    """The znode with what a subtree uses."""
    return f"{QUOTA}{path}/{_USAGE}"


async def check_place(client: Client, path: str) -> None:
    """Check whether a subtree can have a quota: subtrees with quotas do not contain each other. Raises SubtreeError."""
    await _check_below(client, path)
    await _check_above(client, path)


async def read_quota(client: Client, path: str) -> tuple[Track, Track]:
    """The limits of a subtree, and what it uses. Raises NoNodeError if it has no quota."""
    limits_at, usage_at = limits_path(path), usage_path(path)
    limits = Track.parse((await client.get(limits_at)).data, limits_at)
    return limits, Track.parse((await client.get(usage_at)).data, usage_at)


async def delete_quota(client: Client, path: str) -> None:
    """Delete all limits of a subtree. Raises NoNodeError if it has no quota."""
    own = QUOTA + path
    for name in await client.get_children(own):
        await client.delete(f"{own}/{name}")
    while own != QUOTA and not await client.get_children(own):
        await client.delete(own)
        own = own.rpartition("/")[0]


async def write_limits(client: Client, path: str, wanted: dict[str, int]) -> tuple[Track, Track]:
    """Create or change the limits. Returns the limits and the usage."""
    at = QUOTA
    for name in path.split("/")[1:]:
        at = f"{at}/{name}"
        await _create_missing(client, at, NULL)
    limits = Track(dict.fromkeys(LIMITS, -1) | wanted)
    limits_at, usage_at = limits_path(path), usage_path(path)
    is_new = await _create_missing(client, limits_at, limits.encode())
    if is_new:
        await _create_missing(client, usage_at, Track({"count": 0, "bytes": 0}).encode())
    else:
        limits = Track.parse((await client.get(limits_at)).data, limits_at)
        limits.numbers.update(wanted)
    usage = Track.parse((await client.get(usage_at)).data, usage_at)
    if not is_new:
        await client.set(limits_at, limits.encode())
    return limits, usage


async def _create_missing(client: Client, path: str, data: bytes) -> bool:
    """Create a znode unless it exists. Returns whether it was created."""
    if await client.exists(path) is not None:
        return False
    try:
        # ZooKeeper does not inherit ACLs. With an open one, every client could change a quota in a closed tree.
        await client.create(path, data, acl=(await client.get_acl(path.rpartition("/")[0])).acl)
    except NodeExistsError:
        return False
    return True


async def _check_below(client: Client, path: str) -> None:
    own = QUOTA + path
    try:
        async for each, _ in client.walk(own):
            parent, _, name = each.rpartition("/")
            if name == _LIMITS and parent != own:
                raise SubtreeError(f"{path} has a child {parent.removeprefix(QUOTA)} which has a quota")
    except NoNodeError:
        return


async def _check_above(client: Client, path: str) -> None:
    at = QUOTA
    for name in path.split("/")[1:-1]:
        at = f"{at}/{name}"
        try:
            children = await client.get_children(at)
        except NoNodeError:
            return
        if _LIMITS in children:
            raise SubtreeError(f"{path} has a parent {at.removeprefix(QUOTA)} which has a quota")
