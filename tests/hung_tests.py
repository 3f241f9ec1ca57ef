"""Ends the process of a test that goes on after its timeout.

The timeout raises its failure wherever the test is. An event loop or a server may catch it there, and the run would
never end.
"""

from __future__ import annotations

import faulthandler
import os
import signal
from collections.abc import Generator

import pytest

_GRACE_S = 120
"""For the test's clean-up."""
_TERMINAL = pytest.StashKey[int]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_TERMINAL] = terminal = os.dup(2)
    config.add_cleanup(lambda: os.close(terminal))


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_timeout_set_timer(item: pytest.Item, settings) -> Generator[None, object, object]:
    result = yield
    fail = signal.getsignal(signal.SIGALRM)

    def end_process(*_: object) -> None:
        terminal = item.config.stash[_TERMINAL]
        os.write(terminal, f"\nE   {item.nodeid} goes on after its timeout\n".encode())
        faulthandler.dump_traceback(terminal)
        os._exit(1)

    def fail_first(*arguments: object) -> None:
        # When the failure arrives, pytest-timeout cancels this timer like its own.
        signal.signal(signal.SIGALRM, end_process)
        signal.setitimer(signal.ITIMER_REAL, min(settings.timeout, _GRACE_S))
        fail(*arguments)

    if callable(fail):
        signal.signal(signal.SIGALRM, fail_first)
    return result
