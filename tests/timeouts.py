"""Timeouts on the real clock that are long enough for a host that stalls.

Tests on ``virtual_time``, simulations and the test of a plain installation keep the defaults that users get.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

import pytest

import corral.sync
from corral.kafka.groups.config import GroupConfig
from corral.kafka.server.config.model import ZooKeeperSettings
from corral.kafka.server.config.node import NodeKeys
from corral.system.timeouts import SCALE_VARIABLE
from corral.testing.ensemble import ENSEMBLE_DEFAULTS
from corral.testing.kafka.settings import CLUSTER_DEFAULTS
from corral.zookeeper.server.config.model import Limits
from tests.event_loops import is_virtual
from tests.support.waiting import PATIENT_BROKERS, PATIENT_MEMBERS, SHORTEST_S

SCALE: Final = 15
"""Makes SHORTEST_S of the shortest kind of timeout."""
_WITH_SERVERS: Final = {"e2e", "crosscheck", "examples"}
_CLIENTS: Final = {"session_timeout": float(SHORTEST_S), "connect_timeout": float(SHORTEST_S)}
_SHORTEST_MS: Final = SHORTEST_S * 1000
_SETTINGS: Final = (
    (ZooKeeperSettings.__init__.__kwdefaults__, {"zookeeper_session_timeout_ms": _SHORTEST_MS}),
    (NodeKeys.__init__.__kwdefaults__, {"broker_session_timeout_ms": _SHORTEST_MS, "fetch_timeout_ms": _SHORTEST_MS}),
    (GroupConfig.__init__.__kwdefaults__, {"offsets_commit_timeout_ms": _SHORTEST_MS}),
    (Limits.__init__.__kwdefaults__, {"sessionless_connection_timeout_ms": _SHORTEST_MS}),
    (CLUSTER_DEFAULTS, PATIENT_BROKERS),
    (ENSEMBLE_DEFAULTS, PATIENT_MEMBERS),
    (corral.connect.__kwdefaults__, _CLIENTS),
    (corral.sync.connect.__kwdefaults__, _CLIENTS),
)
"""The timeouts of the protocols are not scaled. These documented settings apply where a test gives none."""


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        f"short_timeouts(scale={SCALE}): its subject is the expiry of a timeout on the real clock. "
        f"`scale` is its {SCALE_VARIABLE}",
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Not a fixture, because servers for a whole file start before the fixtures of a test."""
    folder = item.path.parent.name
    is_real = not is_virtual(item) and folder != "simulation"
    mark = item.get_closest_marker("short_timeouts")
    scale = mark.kwargs.get("scale", SCALE) if mark else SCALE
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(SCALE_VARIABLE, str(scale if is_real else 1))
        if is_real and (folder in _WITH_SERVERS or item.get_closest_marker("interop")):
            for defaults, settings in _SETTINGS:
                for key, value in settings.items():
                    patch.setitem(defaults, key, value)
        return (yield)
