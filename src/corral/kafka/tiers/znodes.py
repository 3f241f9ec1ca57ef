"""What a cluster records about its store. It is in znodes, because a store may be full, shared, or lose objects."""

from __future__ import annotations

import json
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from corral.client import BadVersionError, ClientClosedError, KeeperError, NodeExistsError, NoNodeError
from corral.kafka.tiers.stores import StoreError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.client import Client

CLUSTER_ID: Final = "/cluster/id"
HEARTBEAT: Final = "/brokers/tiers/heartbeat"
DELETIONS: Final = "/brokers/tiers/deletions"
PROBLEMS: Final = "/brokers/tiers/problems"
"""Has an ephemeral child for each broker whose work on the store fails."""

Fields: TypeAlias = dict[str, Any]


def folder_path(folder: str) -> str:
    """The znode for a prefix in the store. That of a topic has its claim, and that of a partition its extent."""
    return f"/brokers/tiers/topics/{folder.partition('/')[2].rstrip('/')}"


def branch_path(folder: str) -> str:
    """The znode with the branch that this cluster writes in ``TOPIC/ID/``, if another one owns the topic."""
    return f"{folder_path(folder)}/branch"


@contextmanager
def as_store_error(name: str) -> Iterator[None]:
    """Raise StoreError if ZooKeeper fails, or if the znode or object ``name`` has unexpected content."""
    try:
        yield
    except (KeeperError, ClientClosedError) as error:
        raise StoreError(f"cannot use the znode {name}: {error!r}") from error
    except (ValueError, KeyError, TypeError) as error:
        raise StoreError(f"{name} is damaged, or from a newer Corral: {error!r}") from error


async def _read_versioned(zookeeper: Client, path: str) -> tuple[Fields, int | None]:
    try:
        znode = await zookeeper.get(path, linearizable=True)
    except NoNodeError:
        return {}, None
    return dict(json.loads(znode.data or b"{}")), znode.stat.version


async def read(zookeeper: Client, path: str) -> Fields:
    """The JSON object in a znode; empty if there is none. Raises StoreError."""
    with as_store_error(path):
        return (await _read_versioned(zookeeper, path))[0]


async def update(zookeeper: Client, path: str, change: Callable[[Fields], Fields]) -> Fields:
    """Change a znode atomically, and return its content. ``change`` may be called again. Raises StoreError."""
    with as_store_error(path):
        while True:
            old, version = await _read_versioned(zookeeper, path)
            new = change(old)
            with suppress(BadVersionError, NodeExistsError, NoNodeError):
                if new != old and version is None:
                    await zookeeper.create(path, json.dumps(new).encode(), parents=True)
                elif new != old:
                    await zookeeper.set(path, json.dumps(new).encode(), version=version)
                return new


async def children(zookeeper: Client, path: str) -> list[str]:
    """The paths below a znode, which need not exist. Raises StoreError."""
    with as_store_error(path), suppress(NoNodeError):
        return sorted(f"{path}/{name}" for name in await zookeeper.get_children(path, linearizable=True))
    return []


async def delete(zookeeper: Client, path: str) -> None:
    """Delete a subtree, which need not exist. Raises StoreError."""
    with as_store_error(path), suppress(NoNodeError):
        await zookeeper.delete_tree(path)


async def delete_if_unchanged(zookeeper: Client, path: str, expected: Fields) -> None:
    """Delete a znode if it still has this content. Raises StoreError."""
    with as_store_error(path), suppress(BadVersionError, NoNodeError):
        fields, version = await _read_versioned(zookeeper, path)
        if fields == expected:
            await zookeeper.delete(path, version=version)
