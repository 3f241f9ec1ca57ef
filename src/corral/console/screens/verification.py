"""The screen with the last result of ``corral cluster verify``."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from corral.client.session.addresses import parse_hosts
from corral.console.api import api
from corral.kafka.admin.cluster import describe_cluster
from corral.system.verify_results import load_result

if TYPE_CHECKING:
    from corral.console.api import Call

_ROWS_MAX: Final = 500


async def _last(call: Call) -> object:
    """The result, with the partitions that are not equal. Those that differ come first."""
    cluster = call.cluster
    cluster_id = None
    if await cluster.has_brokers():
        cluster_id = (await describe_cluster(cluster.brokers, with_topics=False)).cluster_id
    coordination = cluster.place.coordination
    members = [] if coordination is None else [str(address) for address in parse_hosts(coordination)[0]]
    result = await asyncio.to_thread(load_result, cluster_id, members)
    if result is None:
        return {"result": None}
    partitions: list[dict[str, Any]] | None = result["partitions"]
    rows = sorted(
        (row for row in partitions or () if row["verdict"] != "equal"), key=lambda row: row["verdict"] != "differs"
    )
    counts = None if partitions is None else Counter(row["verdict"] for row in partitions)
    return {"result": result | {"partitions": rows[:_ROWS_MAX], "counts": counts}}


ROUTES: Final = [api("{cluster}/verification", _last)]
