"""Every command that a message in the source recommends has its test in ``tests/advice.toml``."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from tests.support.cli import followed
from tests.support.cli.followed import BY_TEST, MENTIONS
from tests.support.cli.recommendations import in_code, in_source
from tests.support.paths import REPOSITORY


def test_the_list_has_exactly_the_commands_of_the_source() -> None:
    tables = (MENTIONS, *BY_TEST.values())
    listed = {(file, line) for table in tables for line, files in table.items() for file in files}
    found = set(in_source())
    assert not found - listed, "let a test `follow` these commands, and list them in tests/advice.toml"
    assert not listed - found, "tests/advice.toml lists commands that the source does not have"


def test_the_listed_tests_exist() -> None:
    for test in BY_TEST:
        file, name = test.split("::")
        assert re.search(rf"(?m)^(async )?def {name}\(", (REPOSITORY / "tests" / file).read_text("utf-8")), test


@pytest.mark.parametrize(
    "code",
    [
        'fail(f"run `corral stop {path}` first")',
        """log.error("run 'corral stop %s'", path)""",
        'fail("to end it: corral"\n f" stop {path}; or wait")',
        'echo(f"{own_command()} stop {path}")',
    ],
)
def test_a_new_command_is_found(code: str) -> None:
    assert in_code(code) == ["stop {}"]


def test_a_listed_test_fails_unless_it_follows_its_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(BY_TEST, "a.py::test", {"topic elect {} --unclean": ["a.py"]})
    call = followed.pytest_runtest_call(SimpleNamespace(nodeid="tests/a.py::test[1]"))
    next(call)
    followed.FOLLOWED.append("topic elect orders")
    with pytest.raises(pytest.fail.Exception, match="--unclean"):
        next(call)
