"""What setup.py does when the C extension cannot be built."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
@pytest.mark.parametrize(
    ("environment", "is_built", "message"),
    [
        ({}, False, "C extension did not compile"),
        ({"CC": "/nonexistent"}, True, "installed without its C extension"),
    ],
)
def test_only_a_missing_compiler_is_forgiven(tmp_path, environment, is_built, message):
    shutil.copy(Path(__file__).parents[2] / "setup.py", tmp_path)
    (tmp_path / "pyproject.toml").write_text(
        '[project]\nname = "corral"\nversion = "0"\n[tool.setuptools]\npackages = []\n'
    )
    (tmp_path / "native").mkdir()
    (tmp_path / "native" / "broken.c").write_text("this is not C\n")
    result = subprocess.run(
        [sys.executable, "-m", "pip", "wheel", "--verbose", "--no-deps", "."],
        cwd=tmp_path,
        env=os.environ | {"CORRAL_REQUIRE_NATIVE": ""} | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (result.returncode == 0) is is_built, result.stderr
    assert message in result.stdout + result.stderr
