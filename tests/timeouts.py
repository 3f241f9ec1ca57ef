"""The default timeouts of servers and clients on the real clock: long enough for a host that stalls.

Tests on ``virtual_time`` keep the defaults that users get.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

import pytest

from corral import client, sync
from corral.testing.ensemble import ENSEMBLE_DEFAULTS
from corral.testing.kafka.settings import CLUSTER_DEFAULTS
from tests.event_loops import is_virtual
from tests.support.waiting import PATIENT_BROKERS, PATIENT_MEMBERS, SHORTEST_S

_PATIENT_CLIENTS: Final = {"session_timeout": float(SHORTEST_S), "connect_timeout": float(SHORTEST_S)}
_RAISED: Final = [
    (CLUSTER_DEFAULTS, PATIENT_BROKERS),
    (ENSEMBLE_DEFAULTS, PATIENT_MEMBERS),
    (client.connect.__kwdefaults__, _PATIENT_CLIENTS),
    (sync.connect.__kwdefaults__, _PATIENT_CLIENTS),
]


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "short_timeouts: its subject is the expiry of a timeout on the real clock")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Not a fixture, because servers for a whole file start before the fixtures of a test."""
    with pytest.MonkeyPatch.context() as patch:
        if (item.path.parent.name == "e2e" or item.get_closest_marker("interop")) and not is_virtual(item):
            for defaults, patient in _RAISED:
                for key, value in patient.items():
                    patch.setitem(defaults, key, value)
        return (yield)
