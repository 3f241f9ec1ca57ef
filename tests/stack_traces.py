"""A stack trace in a server's log fails the test that started the server, even if all its assertions hold.

Servers in this process are seen through ``logging``. Child processes are seen through the standard error that they
inherit, and through their log files in the test's temporary directories.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

_LOG_FILE: Final = re.compile(r"(?!\d{20}\.).*\.(log|out)|output")
"""Not the segments of brokers."""
_STACK_TRACE: Final = re.compile(r"(?:^.*\n)?Traceback \(most recent call last\):\n(?: .*\n)+.*", re.MULTILINE)
_OWN_FRAME: Final = re.compile(r'File ".*/corral/')
_CLIENTS: Final = ("corral.client", "corral.recipes", "corral.sync")
"""These log the failures of a user's callbacks."""


class StackTraces(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._found: list[str] = []
        self._new_directories: list[Path] = []
        self._read_until: dict[Path, int] = {}
        """The log files of this module's servers."""

    def emit(self, record: logging.LogRecord) -> None:
        is_server = record.name.startswith(("corral", "asyncio", "uvicorn")) and not record.name.startswith(_CLIENTS)
        if is_server and record.exc_info:
            self._found += _stack_traces(self.format(record))

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        factory = session.config._tmp_path_factory
        make = factory.mktemp

        def make_and_note(*arguments, **options) -> Path:
            self._new_directories.append(path := make(*arguments, **options))
            return path

        factory.mktemp = make_and_note

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator:
        logging.root.addHandler(self)
        try:
            return (yield)
        finally:
            logging.root.removeHandler(self)
            if nextitem is None or nextitem.path != item.path:
                self._read_until.clear()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator:
        report = yield
        if report.when == "teardown":
            found, self._found = [*self._found, *self._in_files(), *_stack_traces(report.capstderr)], []
            # A simulation reports stack traces itself, as violations.
            is_expected = item.get_closest_marker("logs_stack_trace") or item.path.parent.name == "simulation"
            if found and report.passed and not is_expected:
                report.outcome = "failed"
                report.longrepr = f"E   a server has logged a stack trace:\n{found[0]}"
        return report

    def _in_files(self) -> Iterator[str]:
        while self._new_directories:
            for folder, _, names in os.walk(self._new_directories.pop()):
                self._read_until |= {Path(folder, name): 0 for name in names if _LOG_FILE.fullmatch(name)}
        for path, start in self._read_until.items():
            with suppress(OSError):
                if path.is_file() and path.stat().st_size > start:
                    with path.open("rb") as file:
                        file.seek(start)
                        data = file.read()
                    self._read_until[path] += len(data)
                    yield from (f"{path}: {each}" for each in _stack_traces(data.decode(errors="replace")))


def _stack_traces(text: str) -> list[str]:
    """Those that pass through Corral's code."""
    return [each for each in _STACK_TRACE.findall(text) if _OWN_FRAME.search(each)] if "Traceback" in text else []


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "logs_stack_trace: it plants an error, which a server logs with its stack trace")
    config.pluginmanager.register(StackTraces())
