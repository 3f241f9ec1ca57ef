"""Settings of single groups as resources that administrators describe and change. They are below ``/config/groups``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.kafka.groups.settings import GROUP_KEYS, check_group_setting
from corral.kafka.log.config import ConfigType
from corral.kafka.metadata.config_changes import Change, apply_changes
from corral.kafka.metadata.znodes import desanitize, sanitize
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.configs import DescribeConfigsResourceResult, DescribeConfigsSynonym
from corral.kafka.server.config_entries import Source

if TYPE_CHECKING:
    from corral.kafka.groups.config import GroupConfig
    from corral.kafka.metadata.entity_configs import EntityConfigs

_KIND: Final = "groups/"
_SOURCE: Final = 8
"""A setting of the group itself."""


def group_entity(group_id: str) -> str:
    """The name of a group below ``/config``."""
    return _KIND + sanitize(group_id)


@dataclass(frozen=True, slots=True)
class GroupConfigs:
    """See the module."""

    entity_configs: EntityConfigs
    group_defaults: GroupConfig

    def configured_groups(self) -> list[str]:
        """The ids of the groups that have settings of their own."""
        return [desanitize(entity.removeprefix(_KIND)) for entity in self.entity_configs.entities("groups")]

    def group_entries(self, group_id: str) -> list[DescribeConfigsResourceResult]:
        """All settings of a group, which need not exist yet."""
        _check_name(group_id)
        overrides = self.entity_configs[group_entity(group_id)]
        entries = []
        for name, key in GROUP_KEYS.items():
            default = str(getattr(self.group_defaults, key.broker_key)) if key.broker_key else key.default
            synonyms = [DescribeConfigsSynonym(name=name, value=default, source=Source.DEFAULT)]
            if name in overrides:
                synonyms.insert(0, DescribeConfigsSynonym(name=name, value=overrides[name], source=_SOURCE))
            entries.append(
                DescribeConfigsResourceResult(
                    name=name,
                    value=synonyms[0].value,
                    config_source=synonyms[0].source,
                    synonyms=synonyms,
                    config_type=ConfigType.INT if key.maximum else ConfigType.STRING,
                    documentation=None,
                )
            )
        return entries

    def change_group(
        self, group_id: str, changes: Sequence[Change], *, is_replacement: bool
    ) -> tuple[str, dict[str, str]]:
        """The entity of a group, and its settings after the changes. Raises RequestError."""
        _check_name(group_id)
        entity = group_entity(group_id)
        current = {} if is_replacement else self.entity_configs[entity]
        config = apply_changes(current, changes, lambda _: False, lambda _: "")
        try:
            for key, value in config.items():
                check_group_setting(self.group_defaults, key, value)
        except ValueError as error:
            raise RequestError(ErrorCode.INVALID_CONFIG, str(error)) from None
        return entity, config


def _check_name(group_id: str) -> None:
    if not group_id:
        raise RequestError(ErrorCode.INVALID_REQUEST, "Default group resources are not allowed.")
