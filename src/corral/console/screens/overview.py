"""The first screen: how a cluster is, in a few figures. The other screens say more."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from corral.console.api import api
from corral.console.errors import ConsoleError
from corral.console.messaging import groups, topics
from corral.console.screens.health import look
from corral.kafka.client.errors import ClientError

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from corral.console.api import Call
    from corral.console.clusters import Cluster
    from corral.console.messaging.brokers import Brokers

_TROUBLES: Final = ("offline", "below", "missing", "misled")
_MOST_BEHIND: Final = 5


async def _show(call: Call) -> object:
    cluster = call.cluster
    has_brokers = await cluster.has_brokers()
    parts: dict[str, Awaitable[Any]] = {}
    if cluster.place.coordination is not None or not has_brokers:
        parts["members"] = _members(cluster)
    if has_brokers:
        parts["topics"] = _topics(cluster.brokers)
        parts["groups"] = _groups(cluster.brokers)
    answers = await asyncio.gather(*(_answer_or_error(part) for part in parts.values()))
    return dict(zip(parts, answers, strict=True))


async def _answer_or_error(part: Awaitable[Any]) -> Any:
    """One part that does not answer must not hide the others."""
    try:
        return await part
    except (ClientError, ConsoleError) as error:
        return {"error": str(error)}


async def _members(cluster: Cluster) -> list[dict[str, Any]]:
    return list(await asyncio.gather(*[look(member) for member in await cluster.members()]))


async def _topics(brokers: Brokers) -> dict[str, Any]:
    """Sums over all topics, without the brokers' own ones unless something is wrong with them."""
    found = await topics.list_topics(brokers)
    rows = [dict(zip(found["columns"], row, strict=True)) for row in found["topics"]]
    own = [row for row in rows if not row["internal"]]
    sums = {name: sum(row[name] for row in rows) for name in _TROUBLES}
    return {
        "brokers": len(found["brokers"]),
        "topics": len(own),
        "partitions": sum(row["partitions"] for row in own),
        **sums,
    }


async def _groups(brokers: Brokers) -> dict[str, Any]:
    """The number of groups, and those that are far behind."""
    lags = await groups.measure_groups(brokers)
    behind = sorted(((lag, name) for name, lag in lags.items() if lag), key=lambda each: (-each[0], each[1]))
    return {
        "groups": len((await groups.list_groups(brokers))["groups"]),
        "lag": sum(lags.values()),
        "behind": [{"name": name, "lag": lag} for lag, name in behind[:_MOST_BEHIND]],
    }


ROUTES: Final = [api("{cluster}/overview", _show)]
