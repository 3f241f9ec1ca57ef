"""Saves and restores the limits of ZooKeeper's quotas. What the subtrees use, the new service counts itself."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral import client
from corral.subtrees.errors import SubtreeError
from corral.subtrees.paths import parent_of
from corral.subtrees.quotas import QUOTA, Track, check_place, limits_path, write_limits

if TYPE_CHECKING:
    from collections.abc import Mapping


async def read_limits(zookeeper: client.Client) -> tuple[dict[str, str], list[str]]:
    """The limits of each subtree as they are stored, and the znodes that this client may not read."""
    limits, forbidden, waiting = {}, [], [QUOTA]
    while waiting:
        path = waiting.pop()
        subtree = parent_of(path).removeprefix(QUOTA)
        try:
            if path == limits_path(subtree):
                limits[subtree] = (await zookeeper.get(path)).data.decode(errors="replace")
            else:
                waiting += [f"{path}/{name}" for name in await zookeeper.get_children(path)]
        except client.NoAuthError:
            forbidden.append(path)
        except client.NoNodeError:
            continue
    return limits, forbidden


async def restore_limits(zookeeper: client.Client, limits: Mapping[str, str], *, overwrite: bool) -> list[str]:
    """Returns a message for each quota that cannot be set. One that exists stays, unless ``overwrite``."""
    if zookeeper.settings.chroot:
        return [f"the quota of {path}: a client below a chroot cannot set it" for path in limits]
    problems = []
    for path, text in sorted(limits.items()):
        try:
            if overwrite or await zookeeper.exists(limits_path(path)) is None:
                await check_place(zookeeper, path)
                await write_limits(zookeeper, path, Track.parse(text.encode(), limits_path(path)).numbers)
        except (client.NoAuthError, SubtreeError) as error:
            problems.append(f"the quota of {path}: {error}")
    return problems
