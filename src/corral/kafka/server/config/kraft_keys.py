"""The settings of a KRaft node, used for a broker that has a coordination service.

The controller's listeners are left out. They would otherwise serve ordinary clients, often without authentication.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.server.config.key_support import KRAFT
from corral.kafka.server.config.listener_keys import prefix_of
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Mapping

_ROLES: Final = "process.roles"


def without_kraft(texts: Mapping[str, str]) -> dict[str, str]:
    """The settings without those of the controller quorum. Raises ConfigError if no broker would remain."""
    given = sorted(key for key in KRAFT if texts.get(key))
    if texts.get(_ROLES) and "broker" not in _items(texts[_ROLES]):
        raise ConfigError(
            f"{_ROLES}={texts[_ROLES]} is refused: `corral server` takes the place of controllers", _ROLES
        )
    if given and not texts.get("zookeeper.connect"):
        raise ConfigError(
            f"{given[-1]} is for brokers without ZooKeeper; Corral's broker needs zookeeper.connect or --zookeeper",
            given[-1],
        )
    controllers = {name.upper() for name in _items(texts.get("controller.listener.names", ""))}
    prefixes = tuple(map(prefix_of, controllers))
    kept = {key: text for key, text in texts.items() if key not in KRAFT and not key.startswith(prefixes)}
    if controllers:
        for key in kept.keys() & {"listeners", "advertised.listeners"}:
            kept[key] = ",".join(
                item for item in _items(kept[key]) if item.partition(":")[0].upper() not in controllers
            )
    return kept


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]
