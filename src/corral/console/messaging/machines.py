"""The brokers as machines: versions, disks, and what they lead."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.admin.cluster import describe_log_dirs
from corral.kafka.admin.configs import ConfigResource, ConfigType, describe_configs
from corral.kafka.client.errors import ClientError
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest, ApiVersionsResponse

if TYPE_CHECKING:
    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.cluster import ClusterState, LogDirectory

_VERSION_SETTING: Final = "inter.broker.protocol.version"
_VERSION_FEATURE: Final = "metadata.version"


async def describe_brokers(brokers: Brokers) -> dict[str, Any]:
    """All brokers that run. What one of them does not tell is None."""
    state = await brokers.state(is_new=True)
    log_dirs, versions = await asyncio.gather(
        describe_log_dirs(brokers, state.brokers),
        asyncio.gather(*(_find_version(brokers, number) for number in state.brokers)),
    )
    directories, _ = log_dirs.split()
    partitions = state.partitions
    rows = [
        {
            "id": number,
            "place": str(address),
            "rack": state.racks[number],
            "version": version,
            "leads": sum(partition.leader == number for partition in partitions),
            "replicas": sum(number in partition.replicas for partition in partitions),
            "late": sum(number in partition.replicas and number not in partition.in_sync for partition in partitions),
            "disks": list(map(_show_disk, directories[number])) if number in directories else None,
        }
        for (number, address), version in zip(state.brokers.items(), versions, strict=True)
    ]
    return {"id": state.cluster_id or None, "controller": state.controller, "brokers": rows, "missing": down(state)}


def down(state: ClusterState) -> list[int]:
    """The brokers that have replicas, but do not run. Of other brokers that do not run, the metadata says nothing."""
    return sorted({number for partition in state.partitions for number in partition.replicas} - state.brokers.keys())


def _show_disk(directory: LogDirectory) -> dict[str, Any]:
    return {
        "path": directory.path,
        "used": sum(directory.sizes.values()) + directory.future_bytes,
        "total": directory.total_bytes,
        "free": directory.usable_bytes,
        "is_failed": directory.is_failed,
    }


async def _find_version(brokers: Brokers, number: int) -> str | None:
    """The version of Kafka whose protocol a broker speaks with the others."""
    resource = ConfigResource(ConfigType.BROKER, str(number))
    configs, _ = (await describe_configs(brokers, [resource], [_VERSION_SETTING], retry_s=0)).split()
    for entry in configs.get(resource, {}).values():
        if entry.value:
            return entry.value.partition("-")[0]
    try:
        response = await (await brokers.broker(number)).request(ApiVersionsRequest(), ApiVersionsResponse)
    except ClientError:
        return None
    level = next((row.max_version_level for row in response.finalized_features if row.name == _VERSION_FEATURE), None)
    return None if level is None else f"{_VERSION_FEATURE} {level}"
