"""The screens of brokers and their configs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from corral.console.api import Events, api, object_in
from corral.console.audit import audit
from corral.console.errors import ConsoleError
from corral.console.messaging.configs import change_configs, list_configs
from corral.console.messaging.machines import describe_brokers
from corral.console.metrics.recorder import WATCHED_INTERVAL_S
from corral.console.screens.metrics import history_of
from corral.kafka.admin.configs import ConfigResource, ConfigType
from corral.system.http.users import Role

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from corral.console.api import Call


async def _describe(call: Call) -> object:
    return await describe_brokers(call.cluster.brokers)


async def _follow_rates(call: Call) -> object:
    """Records per second that are written to the partitions of each broker, again and again."""

    async def items() -> AsyncIterator[object]:
        while True:
            if rates := history_of(call, "throughput").latest("brokers"):
                yield rates
            await asyncio.sleep(WATCHED_INTERVAL_S)

    return Events(items())


def _broker(call: Call) -> ConfigResource:
    broker_id = call.number("name", -1)
    if broker_id < 0:
        raise ConsoleError("name must be the id of a broker")
    return ConfigResource(ConfigType.BROKER, str(broker_id))


async def _list_configs(call: Call) -> object:
    return await list_configs(call.cluster.brokers, _broker(call))


async def _change_configs(call: Call) -> object:
    """Change dynamic configs (KIP-226) of one broker, or with ``for_all`` the defaults of all brokers."""
    given = await call.json()
    changes, only_check = object_in(given, "changes"), bool(given.get("only_check"))
    resource = ConfigResource(ConfigType.BROKER, "") if given.get("for_all") else _broker(call)
    if not only_check:
        # Without the values, which may be passwords.
        audit(call, f"changes the configs {sorted(changes)} of the broker", resource.name or "default")
    await change_configs(call.cluster.brokers, resource, changes, only_check=only_check)
    return {}


ROUTES: Final = [
    api("{cluster}/brokers", _describe),
    api("{cluster}/brokers/rates", _follow_rates),
    api("{cluster}/broker/configs", _list_configs),
    api("{cluster}/broker/configs", _change_configs, method="POST", role=Role.ADMIN),
]
