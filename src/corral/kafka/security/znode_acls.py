"""The ZooKeeper ACLs of the brokers' znodes.

Topics, Kafka ACLs and passwords are znodes. A client that can change these znodes bypasses the authorizer.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Final

from corral.client import CREATOR, OPEN, READ_ONLY, Acl, Client, KeeperError, NoAuthError, NoNodeError
from corral.client.results import AccessList
from corral.kafka.metadata.znodes import PERSISTENT

log: Final = logging.getLogger(__name__)

OLD_CONSUMERS: Final = "/consumers"
"""Consumers before Kafka 2.0 write there themselves, so Kafka leaves it open."""
BROKER_TREES: Final = (
    "/admin",
    "/brokers",
    "/cluster",
    "/config",
    OLD_CONSUMERS,
    "/controller",
    "/controller_epoch",
    "/delegation_token",
    "/feature",
    "/isr_change_notification",
    "/kafka-acl",
    "/kafka-acl-changes",
    "/kafka-acl-extended",
    "/kafka-acl-extended-changes",
    "/latest_producer_id_block",
    "/log_dir_event_notification",
    "/migration",
)
"""The top-level znodes of Corral's and Apache's brokers, below the chroot."""

_SECRET: Final = ("/config/users", "/config/brokers", "/delegation_token/tokens")
"""Below these are passwords, as hashes or encrypted."""
_WINDOW: Final = 200
"""Requests in flight during a walk."""
_WARNING_INTERVAL_S: Final = 600


def broker_acl(path: str, *, is_private: bool, owners: Sequence[Acl] = CREATOR) -> Sequence[Acl]:
    """The ACL of a znode with ``zookeeper.set.acl``. Unless ``is_private``, it is the one that Apache's brokers set."""
    if is_private or path.startswith(_SECRET):
        return owners
    return OPEN if path == OLD_CONSUMERS else (*owners, *READ_ONLY)


def world_permissions(acl: Iterable[Acl]) -> set[str]:
    """What an ACL allows every client, as letters of ``cdrwa``."""
    return {letter for entry in acl if entry.scheme == "world" for letter in entry.permissions}


def is_exposed(path: str, acl: Iterable[Acl], *, is_private: bool) -> bool:
    """Whether every client may do more with a znode of the brokers than :func:`broker_acl` allows."""
    return not world_permissions(acl) <= world_permissions(broker_acl(path, is_private=is_private))


async def read_acls(zookeeper: Client, paths: Sequence[str]) -> dict[str, AccessList | None]:
    """The ACLs of those znodes that exist; None for one that this client may not read."""
    acls: dict[str, AccessList | None] = {}
    results = await asyncio.gather(*[zookeeper.get_acl(path) for path in paths], return_exceptions=True)
    for path, result in zip(paths, results, strict=True):
        if isinstance(result, AccessList):
            acls[path] = result
        elif isinstance(result, NoAuthError):
            acls[path] = None
        elif not isinstance(result, NoNodeError):
            raise result
    return acls


async def walk_acls(zookeeper: Client, tops: Sequence[str]) -> AsyncIterator[dict[str, AccessList | None]]:
    """Like :func:`read_acls` for whole subtrees, a batch at a time.

    The children of a batch are listed after the caller has handled it. So if the caller closes each znode, no child
    can be created unseen. A znode whose children may not be listed comes a second time, with None.
    """
    pending = list(tops)
    while pending:
        paths, pending[-_WINDOW:] = pending[-_WINDOW:], []
        acls = await read_acls(zookeeper, paths)
        yield acls
        parents = [path for path, acl in acls.items() if acl is not None]
        listings = await asyncio.gather(*[zookeeper.get_children(path) for path in parents], return_exceptions=True)
        for path, names in zip(parents, listings, strict=True):
            if isinstance(names, list):
                pending += [f"{path}/{name}" for name in names]
            elif isinstance(names, NoAuthError):
                yield {path: None}
            elif not isinstance(names, NoNodeError):
                raise names


async def warn_while_exposed(zookeeper: Client, *, is_private: bool) -> None:
    """Log a warning now and every ten minutes, for as long as every client can use the brokers' main znodes."""
    paths = sorted({"/", *BROKER_TREES, *PERSISTENT})
    while True:
        try:
            acls = await read_acls(zookeeper, paths)
        except KeeperError as error:
            log.debug("cannot check the ACLs of the znodes: %s", error)
        else:
            exposed = [path for path, acl in acls.items() if acl and is_exposed(path, acl.acl, is_private=is_private)]
            if exposed:
                log.warning(
                    "znodes are open to every client of ZooKeeper, which bypasses the authorizer: %s%s. Set "
                    "zookeeper.set.acl=true, then run"
                    " `corral secure-znodes PROPERTIES --client-configuration SUPER_USER_FILE`;"
                    " see docs/operations/securing.md",
                    ", ".join(exposed[:3]),
                    " and others" if exposed[3:] else "",
                )
        await asyncio.sleep(_WARNING_INTERVAL_S)
