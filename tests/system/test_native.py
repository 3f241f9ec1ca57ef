"""When the compiled module is used, and what is said where it is not."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from corral.system import native

VERSION = [sys.executable, "-m", "corral", "--version"]


def test_a_module_of_another_version_is_not_used(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.delenv("CORRAL_NATIVE", raising=False)
    monkeypatch.setattr(native.importlib, "import_module", lambda name: SimpleNamespace())
    module, reason = native._load()
    assert module is None
    assert "pip install" in reason
    assert reason in caplog.text


def test_the_version_says_that_the_module_is_switched_off() -> None:
    shown = subprocess.run(VERSION, env={"CORRAL_NATIVE": "0"}, capture_output=True, text=True, check=True).stdout
    assert shown.startswith("corral, version ")
    assert "Python only (CORRAL_NATIVE switches the compiled module off)" in shown


@pytest.mark.skipif(native.NATIVE is None, reason="there is no compiled module")
def test_the_version_says_that_the_module_runs() -> None:
    assert "with the compiled module" in subprocess.run(VERSION, capture_output=True, text=True, check=True).stdout
