"""Describe, create and delete ACLs (KIP-140). A cluster without an authorizer has the error SECURITY_DISABLED."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from corral.kafka.admin.results import outcome, scatter, to_controller, to_each_broker
from corral.kafka.client.errors import check
from corral.kafka.protocol.messages.security import (
    AclCreation,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResponse,
)
from corral.kafka.security.acls import ANY, Entry, Filter, Pattern, PatternType

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.client.errors import ClientError


class AclBinding(NamedTuple):
    """One ACL. In those from a broker the enumerations are plain numbers, because newer brokers have more."""

    pattern: Pattern
    entry: Entry


def _binding(resource: Any, entry: Any) -> AclBinding:
    return AclBinding(
        Pattern(resource.resource_type, resource.resource_name, resource.pattern_type),
        Entry(entry.principal, entry.host, entry.operation, entry.permission_type),
    )


def _filter_fields(wanted: Filter, version: int) -> dict[str, Any]:
    """The fields that DescribeAcls and DeleteAcls have in common. Before KIP-290 all patterns are literal."""
    is_any = wanted.pattern_type in (ANY, PatternType.MATCH)
    return {
        "resource_type_filter": wanted.resource_type,
        "resource_name_filter": wanted.name,
        "pattern_type_filter": PatternType.LITERAL if version == 0 and is_any else wanted.pattern_type,
        "principal_filter": wanted.principal,
        "host_filter": wanted.host,
        "operation": wanted.operation,
        "permission_type": wanted.permission,
    }


async def describe_acls(client: KafkaClient, wanted: Filter) -> list[AclBinding]:
    """The ACLs that match a filter."""

    async def attempt() -> list[AclBinding]:
        return await _describe(await client.broker(await client.controller_id()), wanted)

    return await client.retry(attempt)


async def describe_acls_of_brokers(client: KafkaClient, brokers: Iterable[int]) -> Results[int, list[AclBinding]]:
    """All ACLs that each broker has now. Brokers learn of a change at different times. It does not retry."""

    async def send(connection: BrokerConnection, batch: list[int]) -> dict[int, list[AclBinding]]:
        return dict.fromkeys(batch, await _describe(connection, Filter()))

    return await scatter(client, brokers, to_each_broker, send, retry_s=0)


async def _describe(connection: BrokerConnection, wanted: Filter) -> list[AclBinding]:
    request = DescribeAclsRequest(**_filter_fields(wanted, connection.version(DescribeAclsRequest)))
    response = await connection.request(request, DescribeAclsResponse)
    check(response.error_code, response.error_message)
    return [_binding(resource, entry) for resource in response.resources for entry in resource.acls]


async def create_acls(
    client: KafkaClient, bindings: Iterable[AclBinding], *, at_once: bool = False
) -> Results[AclBinding, None]:
    """Add ACLs. One that exists is no error. ``at_once``: in one request, however many they are."""

    async def send(connection: BrokerConnection, batch: list[AclBinding]) -> dict[AclBinding, ClientError | None]:
        creations = [
            AclCreation(
                resource_type=pattern.resource_type,
                resource_name=pattern.name,
                resource_pattern_type=pattern.pattern_type,
                principal=entry.principal,
                host=entry.host,
                operation=entry.operation,
                permission_type=entry.permission,
            )
            for pattern, entry in batch
        ]
        rows = (await connection.request(CreateAclsRequest(creations=creations), CreateAclsResponse)).results
        return {
            binding: outcome(None, row.error_code, row.error_message) for binding, row in zip(batch, rows, strict=False)
        }

    return await scatter(client, bindings, to_controller(client), send, weigh=None if at_once else lambda _: 1)


async def delete_acls(client: KafkaClient, filters: Iterable[Filter]) -> Results[Filter, list[AclBinding]]:
    """Delete the ACLs that match filters, and return them. A filter has an error if one of its ACLs stays."""

    async def send(connection: BrokerConnection, batch: list[Filter]) -> dict[Filter, list[AclBinding] | ClientError]:
        version = connection.version(DeleteAclsRequest)
        request = DeleteAclsRequest(filters=[DeleteAclsFilter(**_filter_fields(wanted, version)) for wanted in batch])
        outcomes = {}
        results = (await connection.request(request, DeleteAclsResponse)).filter_results
        for wanted, result in zip(batch, results, strict=False):
            failed = next((match for match in result.matching_acls if match.error_code), result)
            deleted = [_binding(match, match) for match in result.matching_acls]
            outcomes[wanted] = outcome(deleted, failed.error_code, failed.error_message)
        return outcomes

    return await scatter(client, filters, to_controller(client), send)
