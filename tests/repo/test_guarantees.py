"""The commands of docs/guarantees.md work as they are written, and each one tests something."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY

PAGE = (REPOSITORY / "docs/guarantees.md").read_text("utf-8")
OUTPUTS = dict(re.findall(r"(?m)^\$ \.venv/bin/(.*)\n((?:[^$`].*\n)*)", PAGE))
"""Each command, with the output that the page shows for it."""


def commands(beginning: str) -> pytest.MarkDecorator:
    found = [pytest.param(command, marks=pytest.mark.slow) for command in OUTPUTS if command.startswith(beginning)]
    assert found
    return pytest.mark.parametrize("command", found)


def run(command: str) -> str:
    program, *arguments = shlex.split(command)
    line = [Path(sys.executable).with_name(program), *arguments]
    done = subprocess.run(line, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_each_guarantee_has_exceptions_and_a_command_that_is_run():
    sections = re.findall(r"(?ms)^### .*?(?=^#)", PAGE)
    assert sections
    assert [each for each in sections if not re.search(r"(?s)\n\*\*.*\n- .*\n\$ ", each)] == []
    assert len(OUTPUTS) == PAGE.count("\n$ ")
    assert {command.split()[0] for command in OUTPUTS} == {"python", "corral", "pytest"}


@commands("python")
def test_the_planted_bug_is_found_as_shown(command):
    """Any change of the broker's timing changes the numbers."""
    assert re.sub(r"\d+", "N", run(command)) == re.sub(r"\d+", "N", OUTPUTS[command])


@commands("corral")
def test_the_seed_passes_without_an_excuse(command):
    output = run(command)
    assert re.search(r"nothing wrong \((?!0 )", output), output
    assert not re.search("excused|history lost", output), f"the page needs another seed:\n{output}"
    assert "--registries" in command or "\nfault: " in output


@commands("pytest")
def test_the_command_selects_tests_that_ci_runs(command):
    """Their own suites run them, and fail at a skip. No suite runs each of the soak tests and controls."""
    output = run(f"{command} --collect-only")
    selected = {line for line in output.splitlines() if "::" in line}
    assert selected, output
    assert " -k " in command or "deselected" not in output, output
    assert selected <= set(run(f"{command} --collect-only -m 'not soak and not control'").splitlines())
