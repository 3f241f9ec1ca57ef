"""The settings of a KRaft node, used for a broker that has a coordination service.

The controller's listeners are left out. They would otherwise serve ordinary clients, often without authentication.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.server.config.key_support import KRAFT
from corral.kafka.server.config.listener_keys import prefix_of
from corral.kafka.server.config.node import LISTENER_NAMES, ROLES
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


def without_kraft(texts: Mapping[str, str]) -> dict[str, str]:
    """The settings without those of the controller quorum. Raises ConfigError if no broker would remain."""
    given = sorted(key for key in KRAFT if texts.get(key))
    if texts.get(ROLES) and "broker" not in _items(texts[ROLES]):
        raise ConfigError(f"{ROLES}={texts[ROLES]} is refused: with zookeeper.connect there are no controllers", ROLES)
    if given and not texts.get("zookeeper.connect"):
        raise ConfigError(f"{given[-1]} needs {ROLES}: broker, controller or both", given[-1])
    controllers = {name.upper() for name in _items(texts.get(LISTENER_NAMES, ""))}
    prefixes = tuple(map(prefix_of, controllers))
    kept = {key: text for key, text in texts.items() if key not in KRAFT and not key.startswith(prefixes)}
    return without_controller_listeners(kept, controllers)


def without_controller_listeners(texts: Mapping[str, str], names: Collection[str]) -> dict[str, str]:
    """The settings with only the broker's items in ``listeners`` and ``advertised.listeners``."""
    kept = dict(texts)
    if names:
        for key in kept.keys() & {"listeners", "advertised.listeners"}:
            kept[key] = ",".join(item for item in _items(kept[key]) if item.partition(":")[0].upper() not in names)
        if kept.get("advertised.listeners") == "":
            del kept["advertised.listeners"]
    return kept


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]
