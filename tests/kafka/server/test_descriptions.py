"""Every setting that has an effect is described."""

from __future__ import annotations

from corral.kafka.groups.settings import GROUP_KEYS
from corral.kafka.log.config import TOPIC_KEYS
from corral.kafka.server.config.descriptions import descriptions
from corral.kafka.server.config.key_checks import EFFECTIVE
from corral.kafka.server.config.known_keys import Scope, known_keys
from corral.kafka.server.config.reading import SETTING_FIELDS


def test_settings_that_clients_see_are_described() -> None:
    shown = {name for name, key in known_keys().items() if key.scope is not Scope.HIDDEN and name in SETTING_FIELDS}
    wanted = shown | TOPIC_KEYS.keys() | GROUP_KEYS.keys()
    assert wanted - descriptions().keys() == set()
    assert descriptions().keys() <= wanted | EFFECTIVE | known_keys().keys()
