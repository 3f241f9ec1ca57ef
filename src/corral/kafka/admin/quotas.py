"""The quotas of users, client ids and IP addresses (KIP-546)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.admin.results import outcome, scatter, to_controller
from corral.kafka.protocol.messages.configs import (
    AlterClientQuotasOpData,
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    QuotaEntityData,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.client.errors import ClientError

QuotaEntity = tuple[tuple[str, str | None], ...]
"""Pairs of a type and a name, sorted by type, such as ``(("client-id", None), ("user", "ann"))``. None: the default."""


def _entity(parts: Iterable[QuotaEntityData]) -> QuotaEntity:
    return tuple(sorted(((part.entity_type, part.entity_name) for part in parts), key=lambda pair: pair[0]))


async def describe_quotas(client: KafkaClient) -> dict[QuotaEntity, dict[str, float]]:
    """All quotas."""
    request = DescribeClientQuotasRequest(components=[], strict=False)
    entries = (await client.request_controller(request, DescribeClientQuotasResponse)).entries or ()
    return {_entity(entry.entity): {limit.key: limit.value for limit in entry.values} for entry in entries}


async def alter_quotas(
    client: KafkaClient, changes: Mapping[QuotaEntity, Mapping[str, float | None]], *, validate_only: bool = False
) -> Results[QuotaEntity, None]:
    """Set quotas, or remove those whose value is None."""

    async def send(connection: BrokerConnection, batch: list[QuotaEntity]) -> dict[QuotaEntity, ClientError | None]:
        entries = [
            AlterClientQuotasRequestEntryData(
                entity=[QuotaEntityData(entity_type=kind, entity_name=name) for kind, name in entity],
                ops=[
                    AlterClientQuotasOpData(key=key, value=value or 0.0, remove=value is None)
                    for key, value in changes[entity].items()
                ],
            )
            for entity in batch
        ]
        request = AlterClientQuotasRequest(entries=entries, validate_only=validate_only)
        response = await connection.request(request, AlterClientQuotasResponse)
        return {_entity(row.entity): outcome(None, row.error_code, row.error_message) for row in response.entries}

    return await scatter(client, changes, to_controller(client), send, weigh=lambda entity: len(changes[entity]))
