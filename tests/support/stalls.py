"""For scenarios in which a short timeout must not expire, on a host that sometimes stands still for seconds."""

from __future__ import annotations

import functools
import gc
import inspect
import tempfile
import threading
import time
import warnings
from contextlib import ExitStack
from pathlib import Path

import pytest

from corral.testing import Server
from tests.ci_rules import STALL_PROPERTY

ATTEMPTS = 3
_INTERVAL_S = 0.02


class StallWatch:
    """Measures the longest time for which a thread of this process, which only sleeps, was woken too late."""

    def __init__(self) -> None:
        self.longest_s = 0.0
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="stall-watch", daemon=True)

    def __enter__(self) -> None:
        self._woken_s = time.monotonic()
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def _watch(self) -> None:
        has_ended = False
        while not has_ended:
            has_ended = self._ended.wait(_INTERVAL_S)
            before_s, self._woken_s = self._woken_s, time.monotonic()
            self.longest_s = max(self.longest_s, self._woken_s - before_s - _INTERVAL_S)


def void_after_stall(tolerated_s: float):
    """Begin the scenario of a test again if it fails and the host stood still for longer than it can tolerate.

    Any other failure counts, and so does that of the last attempt. A further attempt gets a new ``tmp_path``, a new
    ``zookeeper_server`` and an empty ``caplog``. The test must leave nothing behind in other fixtures.
    """

    def decorate(test):
        @functools.wraps(test)
        def attempts(*, record_property, **fixtures) -> None:
            with ExitStack() as stack:
                for _ in range(ATTEMPTS - 1):
                    watch = StallWatch()
                    try:
                        with watch:
                            test(**fixtures)
                    except (Exception, pytest.fail.Exception) as error:
                        # pytest-timeout fails a test only once, so a further attempt would have no limit.
                        if watch.longest_s <= tolerated_s or "pytest-timeout" in str(error):
                            raise
                        record_property(STALL_PROPERTY, f"{watch.longest_s:.2f} s, and it failed with {error!r:.300}")
                    else:
                        return
                    _renew(fixtures, stack)
                test(**fixtures)

        recorder = inspect.Parameter("record_property", inspect.Parameter.KEYWORD_ONLY)
        attempts.__signature__ = inspect.Signature([*inspect.signature(test).parameters.values(), recorder])
        return attempts

    return decorate


def _renew(fixtures: dict, stack: ExitStack) -> None:
    # A socket that the void attempt has left open would fail whichever test is running when it is collected.
    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        gc.collect()
    if "tmp_path" in fixtures:
        fixtures["tmp_path"] = Path(tempfile.mkdtemp(dir=fixtures["tmp_path"].parent))
    if "zookeeper_server" in fixtures:
        fixtures["zookeeper_server"] = stack.enter_context(Server())
    if "caplog" in fixtures:
        fixtures["caplog"].clear()
