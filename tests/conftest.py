"""What holds for all tests."""

from __future__ import annotations

import ast
import gc
import signal
import sys
import threading
from collections.abc import Callable

# pytest imports it for its summary; after many threads CPython 3.11.7 may then fail to compile it (gh-106905).
import hypothesis
import pytest

pytest_plugins = ["tests.ci_rules"]

# No test asserts a time, not even through hypothesis: others may keep the machine busy.
hypothesis.settings.register_profile("corral", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow])
hypothesis.settings.load_profile("corral")


def _parse_without_collecting(*arguments, _parse=ast.parse, **options):
    """CPython before 3.11.8 raises SystemError if a finalizer parses source during another parse (gh-106905)."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return _parse(*arguments, **options)
    finally:
        if was_enabled:
            gc.enable()


def pytest_configure() -> None:
    if sys.version_info < (3, 11, 8):
        ast.parse = _parse_without_collecting
    # What a script runs in the background ignores SIGINT, and so would every program that a test starts and interrupts.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_finish() -> None:
    """Modules and tests are half a million objects. Each full collection would examine them, and stall all threads."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def own_threads() -> Callable[[], list[threading.Thread]]:
    """The threads of clients that have begun during the test. Servers for all tests have clients, too."""
    before = threading.enumerate()
    return lambda: [each for each in threading.enumerate() if each.name.startswith("corral-") and each not in before]
