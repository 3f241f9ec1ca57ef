"""Deletes the folder of a deleted topic, or of a partition whose tiering is switched off.

Each deletion is a znode until it is complete. So any broker continues it after a failure or a restart.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING

from corral.kafka.tiers import znodes
from corral.kafka.tiers.contents import TOPIC
from corral.kafka.tiers.extent import Extent
from corral.kafka.tiers.generations import generation_of, is_branch, may_change
from corral.kafka.tiers.ownership import OWNER
from corral.kafka.tiers.stores import StoreError

if TYPE_CHECKING:
    from corral.kafka.tiers.ownership import Claim
    from corral.kafka.tiers.tier import TierContext

log = logging.getLogger(__name__)


def deletion_path(folder: str) -> str:
    """The znode that exists while a folder is to be deleted."""
    return f"{znodes.DELETIONS}/{'-'.join(folder.split('/')[1:-1])}"


class Deletions:
    """See the module. All coroutines raise StoreError."""

    def __init__(self, context: TierContext) -> None:
        self._context = context
        self._zookeeper = context.zookeeper
        self._lock = asyncio.Lock()

    async def add(self, folder: str, reason: str, decided_ms: int) -> None:
        """Record that a folder is to be deleted, and try it."""
        # The nonce tells a broker that is deleting already that there may be further objects.
        nonce = self._context.chance.getrandbits(32)
        deletion = {"folder": folder, "reason": reason, "decided_ms": decided_ms, "nonce": nonce}
        await znodes.update(self._zookeeper, deletion_path(folder), lambda _: deletion)
        async with self._lock:
            await self._delete(deletion_path(folder))

    async def resume(self) -> None:
        """Try each recorded deletion."""
        failure = None
        async with self._lock:
            for path in await znodes.children(self._zookeeper, znodes.DELETIONS):
                try:
                    await self._delete(path)
                except StoreError as error:
                    failure = error
        if failure is not None:
            raise failure

    async def _delete(self, path: str) -> None:
        context, zookeeper = self._context, self._zookeeper
        if not (deletion := await znodes.read(zookeeper, path)):
            return
        folder: str = deletion["folder"]
        topic = "/".join(folder.split("/")[:2]) + "/"
        claim = await context.ownership.own_claim(topic)
        if await self._is_taken_over_since(topic, claim, deletion["decided_ms"]):
            log.info("%s stays in the store, because it was restored after its deletion", folder)
        else:
            names = [each.name for each in await context.copiers.run(partial(context.store.objects, folder))]
            names = [name for name in names if may_change(claim.generation, generation_of(name))]
            # No leader copies while the znode exists, so these names are from before tiering was switched on again.
            if await znodes.read(zookeeper, path) != deletion:
                return
            part = "this cluster's branch of " if is_branch(claim.generation) else ""
            log.info("deleting %s%s in the store: %s", part, folder, deletion["reason"])
            await context.ownership.change(
                topic, claim, partial(self._delete_objects, topic, claim, names), renews=False
            )
            if await znodes.read(zookeeper, path) != deletion:
                return
            # A branch keeps its znodes: without them, it would take the owner's segments for its own.
            if not is_branch(claim.generation):
                await znodes.delete(zookeeper, znodes.folder_path(folder))
            elif folder != topic:
                empty = Extent(ends={claim.generation: 0}, generation=claim.generation)
                await znodes.update(zookeeper, znodes.folder_path(folder), lambda _: empty.to_json())
        await znodes.delete_if_unchanged(zookeeper, path, deletion)

    async def _is_taken_over_since(self, topic: str, claim: Claim, decided_ms: int) -> bool:
        """A deletion that is recorded late must not hit the topic after it was restored again."""
        path = znodes.branch_path(topic) if is_branch(claim.generation) else znodes.folder_path(topic)
        with znodes.as_store_error(path):
            stat = await self._zookeeper.exists(path)
        return claim.generation > 0 and stat is not None and stat.mtime > decided_ms

    def _delete_objects(self, topic: str, claim: Claim, names: list[str]) -> None:
        """The claims go last, so that what is left after a failure keeps its owner."""
        store = self._context.store
        of_topic = (topic + OWNER,) if is_branch(claim.generation) else (topic + OWNER, topic + TOPIC)
        store.delete([name for name in names if not name.startswith(topic + OWNER)])
        left = [each.name for each in store.objects(topic)]
        if all(name.startswith(of_topic) for name in left):
            for name in left:
                store.delete([name])
