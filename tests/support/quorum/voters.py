"""The voters of a configuration."""

from __future__ import annotations

from corral.client import Client
from corral.zookeeper.quorum.ensemble import parse_ensemble


async def voters(zk: Client) -> set[int]:
    await zk.sync()
    return set(parse_ensemble((await zk.get_config()).data.decode()).voters)
