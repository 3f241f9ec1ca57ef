"""With ``--failed-to FILE``, the id of each failed test is added to a file, which pytest takes as ``@FILE``."""

from pathlib import Path

import pytest


class FailedTests:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._written: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and report.nodeid not in self._written:
            self._written.add(report.nodeid)
            with self._path.open("a", encoding="utf-8") as file:
                print(report.nodeid, file=file)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--failed-to", type=Path, metavar="FILE", help="add the id of each failed test to a file")


def pytest_configure(config: pytest.Config) -> None:
    if (path := config.getoption("failed_to")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FailedTests(path))
