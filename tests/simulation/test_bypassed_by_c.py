"""A Python function that the C extension bypasses says so. A check that is added there would rarely run.

The same simulation runs with the extension and without it, and the calls of each function are counted.
"""

import ast
import json
import os
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from corral.system.native import NATIVE

pytestmark = [pytest.mark.slow, pytest.mark.skipif(NATIVE is None, reason="needs the C extension")]

COMMENTS = ("# Twin in C: ", "# Bypassed by C")
OF_A_MODULE = "The C extension bypasses"
CALLS_MIN = 10
COUNT_CALLS = """
import cProfile, json, sys
from corral.cli.main import corral
profile = cProfile.Profile(builtins=False)
profile.runcall(corral.main, sys.argv[2:], standalone_mode=False)
entries = [(each.code, each.callcount) for each in profile.getstats()]
counts = [(code.co_filename, code.co_firstlineno, code.co_qualname, calls) for code, calls in entries]
with open(sys.argv[1], "w") as file:
    json.dump(counts, file)
"""


def count_calls(directory: Path, options: str, native: str) -> dict[tuple[str, int, str], int]:
    output = directory / f"{native}.json"
    arguments = f"simulate {options} --seed 7 --minutes 0.15 --no-faults --quiet".split()
    environment = os.environ | {"CORRAL_NATIVE": native}
    subprocess.run([sys.executable, "-c", COUNT_CALLS, output, *arguments], env=environment, check=True)
    counts = json.loads(output.read_text())
    return {(path, line, name): calls for path, line, name, calls in counts if "/corral/" in path and "<" not in name}


@cache
def read_module(path: str) -> tuple[list[str], str]:
    source = Path(path).read_text("utf-8")
    return source.splitlines(), " ".join((ast.get_docstring(ast.parse(source)) or "").split())


def says_so(path: str, first_line: int) -> bool:
    lines, docstring = read_module(path)
    return OF_A_MODULE in docstring or lines[first_line - 2].strip().startswith(COMMENTS)


@pytest.mark.parametrize("options", ["--kafka --brokers 3", "--servers 3 --observers 0 --clients 3"])
def test_each_bypassed_function_says_so(tmp_path, options):
    without_c, with_c = (count_calls(tmp_path, options, native) for native in "01")
    bypassed = [each for each, calls in without_c.items() if calls >= max(CALLS_MIN, 5 * with_c.get(each, 0))]
    assert bypassed
    silent = [f"{path}:{line} {name}" for path, line, name in sorted(bypassed) if not says_so(path, line)]
    assert not silent, "see 'A new rule' in docs/internals/c-extension.md:\n" + "\n".join(silent)
