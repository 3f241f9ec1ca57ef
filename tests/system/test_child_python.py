"""No child process imports from the working directory."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

import corral
from corral.system.child_python import python_command

NAMES_PYTHON = re.compile(
    r"sys\.(_base_)?executable|orig_argv|import executable|(import|from) multiprocessing|ProcessPoolExecutor\("
    r"""|["'=/ ]python[\d.]*(["'], *["']| )-[mc]"""
)
EXCEPTIONS = {
    "system/child_python.py": 1,
    "cli/servers/foreground.py": 2,  # a hint for the user
    "system/extras.py": 3,  # hints for the user
    "cli/container/main.py": 2,  # repeats its own command line
    "testing/in_child.py": 2,  # the check that there is an interpreter
    "ops/demo/guardian.py": 1,  # cannot import Corral, and uses -I
    "simulation/world/series.py": 2,  # tested below
}


def test_only_one_function_makes_command_lines_for_python():
    root = Path(corral.__file__).parent
    counts = {
        str(path.relative_to(root)): len(NAMES_PYTHON.findall(path.read_text("utf-8"))) for path in root.rglob("*.py")
    }
    assert {name: count for name, count in counts.items() if count} == EXCEPTIONS


@pytest.fixture
def among_stray_modules(tmp_path, monkeypatch):
    for name in ("click", "multiprocessing"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('imported from the working directory')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)


@pytest.mark.parametrize(
    "command", [python_command("-c", "import click"), [sys.executable, "-m", "corral", "--version"]]
)
def test_a_child_ignores_stray_modules(among_stray_modules, command):
    subprocess.run(command, check=True)


def test_a_process_pool_ignores_stray_modules(among_stray_modules):
    program = "from corral.simulation.world.series import run_all; assert list(run_all(abs, [-1], 1)) == [1]"
    # As the installed command, a script has only its own directory in the module path.
    script = Path("bin", "script.py")
    script.parent.mkdir()
    script.write_text(f"if __name__ == '__main__': {program}")
    done = subprocess.run([sys.executable, script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
