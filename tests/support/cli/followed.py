"""A plugin that holds each test to the commands that ``tests/advice.toml`` lists for it.

``tests/repo/test_advice.py`` compares that list with the source. So no process needs the results of another one.
"""

from __future__ import annotations

import re
import tomllib
from collections import defaultdict

import pytest

from tests.support.paths import REPOSITORY

VALUE = "{}"
"""Stands for what the code of a message fills in."""
BY_TEST = tomllib.loads((REPOSITORY / "tests" / "advice.toml").read_text("utf-8"))
MENTIONS = BY_TEST.pop("mentions")
FOLLOWED: list[str] = []
"""The commands that the running test has followed, as their messages had them."""

_variants: dict[str, list[pytest.Item]] = defaultdict(list)


def is_instance(line: str, listed: str) -> bool:
    """The command line may have added options at the end."""
    return re.fullmatch(".*".join(map(re.escape, listed.split(VALUE))) + "( .*)?", line) is not None


def _test_name(item: pytest.Item) -> str:
    return item.nodeid.removeprefix("tests/").partition("[")[0]


def pytest_itemcollected(item: pytest.Item) -> None:
    if _test_name(item) in BY_TEST:
        _variants[_test_name(item)].append(item)


def pytest_collection_finish(session: pytest.Session) -> None:
    """CI fails at a skip, but it leaves out these markers silently."""
    if any("::" in argument for argument in session.config.args):
        return
    for name, items in _variants.items():
        if all(item.get_closest_marker("soak") or item.get_closest_marker("control") for item in items):
            raise pytest.UsageError(f"{name} is in tests/advice.toml, so CI must run it")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item):
    FOLLOWED.clear()
    result = yield
    for listed in BY_TEST.get(_test_name(item), ()):
        if not any(is_instance(line, listed) for line in FOLLOWED):
            pytest.fail(f"by tests/advice.toml this test follows `corral {listed}`, but it has followed {FOLLOWED}")
    return result
