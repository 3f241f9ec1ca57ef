"""The default timeouts of servers, clients and commands on the real clock: long enough for a host that stalls.

Tests on ``virtual_time``, simulations and the test of a plain installation keep the defaults that users get.
"""

from __future__ import annotations

import functools
import os
import tomllib
from collections.abc import Generator
from importlib import import_module
from pathlib import Path
from typing import Final

import pytest

from corral.testing.ensemble import ENSEMBLE_DEFAULTS
from corral.testing.kafka.settings import CLUSTER_DEFAULTS
from tests.event_loops import is_virtual
from tests.support.child_site import sitecustomize
from tests.support.waiting import PATIENT_BROKERS, PATIENT_MEMBERS

TESTS: Final = Path(__file__).parent
TIMEOUTS: Final = tomllib.loads((TESTS / "timeouts.toml").read_text("utf-8"))
_WITH_SERVERS: Final = {"e2e", "crosscheck", "examples"}


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "short_timeouts(*kept): its subject is the expiry of a timeout on the real clock. "
        "The entries of timeouts.toml that begin with one of `kept` are not raised",
    )


@functools.cache
def _modules() -> dict[str, object]:
    """All are imported before one is changed, so that none copies a raised constant from another."""
    return {timeout: import_module(f"corral.{timeout.partition(':')[0]}") for timeout in TIMEOUTS["raised"]}


def _to_raise(item: pytest.Item) -> list[str]:
    kept = tuple(prefix for mark in item.iter_markers("short_timeouts") for prefix in mark.args)
    for prefix in kept:
        if not any(timeout.startswith(prefix) for timeout in TIMEOUTS["raised"]):
            raise pytest.UsageError(f"{item.nodeid}: timeouts.toml raises nothing that begins with {prefix}")
    return [timeout for timeout in TIMEOUTS["raised"] if not timeout.startswith(kept)]


def _raise_here(patch: pytest.MonkeyPatch, timeouts: list[str]) -> None:
    for timeout in timeouts:
        patch.setattr(*sitecustomize.raised(_modules()[timeout], timeout.partition(":")[2]))
    for defaults, patient in ((CLUSTER_DEFAULTS, PATIENT_BROKERS), (ENSEMBLE_DEFAULTS, PATIENT_MEMBERS)):
        for key, value in patient.items():
            patch.setitem(defaults, key, value)


def _raise_in_children(patch: pytest.MonkeyPatch, timeouts: list[str]) -> None:
    patch.setenv(sitecustomize.VARIABLE, " ".join(timeouts))
    patch.setenv("PYTHONPATH", str(Path(sitecustomize.__file__).parent), prepend=os.pathsep)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Not a fixture, because servers for a whole file start before the fixtures of a test."""
    folder = item.path.parent.name
    with pytest.MonkeyPatch.context() as patch:
        if not is_virtual(item) and folder != "simulation":
            timeouts = _to_raise(item)
            _raise_in_children(patch, timeouts)
            if folder in _WITH_SERVERS or item.get_closest_marker("interop"):
                _raise_here(patch, timeouts)
        return (yield)
