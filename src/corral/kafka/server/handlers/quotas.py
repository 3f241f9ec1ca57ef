"""Requests that read and change quotas."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.client import KeeperError, RequestTooLargeError
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.configs import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    AlterClientQuotasResponseEntryData,
    DescribeClientQuotasEntryData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribeClientQuotasValueData,
    QuotaEntityData,
)
from corral.kafka.quotas.entities import (
    Match,
    QuotaChange,
    apply_changes,
    check_filter,
    entity_path,
    is_wanted,
    parse_entity,
    read_quotas,
)
from corral.system.turns import in_turns

if TYPE_CHECKING:
    from corral.kafka.metadata.entity_configs import EntityConfigs
    from corral.kafka.server.requests.request import Request


@dataclass(frozen=True, slots=True)
class QuotaHandlers:
    """DescribeClientQuotas and AlterClientQuotas (KIP-546)."""

    entity_configs: EntityConfigs

    async def describe(self, request: Request, message: DescribeClientQuotasRequest) -> None:
        """The quotas of those users, clients and addresses that a filter matches."""
        try:
            wanted = check_filter(
                [(each.entity_type, Match(each.match_type, each.match)) for each in message.components]
            )
        except RequestError as error:
            request.reply(DescribeClientQuotasResponse(error_code=error.code, error_message=str(error), entries=None))
            return
        configs = self.entity_configs
        entries = []
        paths = [path for kind in ("users", "clients", "ips") for path in sorted(configs.entities(kind))]
        async for path in in_turns(paths, cost_us=15):
            entity, quotas = parse_entity(path), read_quotas(configs[path])
            if quotas and is_wanted(entity, wanted, is_strict=message.strict):
                entries.append(
                    DescribeClientQuotasEntryData(
                        entity=[QuotaEntityData(entity_type=kind, entity_name=name) for kind, name in entity.items()],
                        values=[DescribeClientQuotasValueData(key=key, value=value) for key, value in quotas.items()],
                    )
                )
        request.reply(DescribeClientQuotasResponse(entries=entries))

    async def alter(self, request: Request, message: AlterClientQuotasRequest) -> None:
        """Set and remove quotas."""
        entries = []
        for entry in message.entries:
            code, text = await self._alter(entry, validate_only=message.validate_only)
            entity = sorted(entry.entity, key=lambda each: each.entity_type)
            entries.append(AlterClientQuotasResponseEntryData(error_code=code, error_message=text, entity=entity))
        request.reply(AlterClientQuotasResponse(entries=entries))

    async def _alter(
        self, entry: AlterClientQuotasRequestEntryData, *, validate_only: bool
    ) -> tuple[ErrorCode, str | None]:
        changes = [QuotaChange(each.key, None if each.remove else each.value) for each in entry.ops]
        try:
            path = entity_path([(each.entity_type, each.entity_name) for each in entry.entity])
            await self.entity_configs.update(
                path, lambda config: apply_changes(path, config, changes), validate_only=validate_only
            )
        except RequestError as error:
            return error.code, str(error)
        except RequestTooLargeError as error:
            return ErrorCode.INVALID_REQUEST, f"The quotas do not fit into a znode: {error}"
        except KeeperError as error:
            return ErrorCode.UNKNOWN_SERVER_ERROR, f"ZooKeeper did not store the change: {error}"
        return ErrorCode.NONE, None
