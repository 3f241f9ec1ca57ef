"""The rules of CI fail a run that would otherwise pass by accident."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import REPOSITORY

FAILS_ONCE = """
def test_fails_once(seen=[]):
    seen.append(1)
    assert len(seen) == 2
"""
REPEATABLE = "@pytest.mark.interop\n@pytest.mark.repeat_once('the peer is moody', only='1 == 2')"


def run(directory, tests, conftest="", options=()):
    (directory / "test_it.py").write_text(f"import pytest\n{tests}")
    plugins = ["tests.ci_rules", "tests.stack_traces", "tests.failed_tests", "tests.hung_tests"]
    (directory / "conftest.py").write_text(f"{conftest}\npytest_plugins = {plugins}")
    (directory / "pytest.ini").write_text("[pytest]\nmarkers = interop")
    environment = {**os.environ, "CI": "true", "PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment["CORRAL_NATIVE"] = "1" if conftest else "0"
    command = [sys.executable, "-m", "pytest", "-p", "rerunfailures", "-q", *options]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("tests", "message"),
    [
        ("def test_a(): pytest.skip('no time')", "not in ALLOWED_SKIPS of tests/ci_rules.py: no time"),
        ("pytest.importorskip('no_such_module')", "not in ALLOWED_SKIPS"),
        ("@pytest.mark.xfail\ndef test_a(): assert False", "not in ALLOWED_SKIPS"),
        (FAILS_ONCE, "1 failed"),
        (REPEATABLE.replace("1 == 2", "another error") + FAILS_ONCE, "1 failed"),
        (f"@pytest.mark.flaky{FAILS_ONCE}", "use repeat_once"),
        (f"@pytest.mark.repeat_once('a race'){FAILS_ONCE}", "for interop tests only"),
        (f"{REPEATABLE}\n@pytest.mark.parametrize('n', range(16))\ndef test_a(n): pass", "at most 15"),
    ],
)
def test_a_run_fails(tmp_path, tests, message):
    status, output = run(tmp_path, tests)
    assert status != 0
    assert message in output


def test_a_run_without_the_c_extension_fails(tmp_path):
    status, output = run(tmp_path, "def test_a(): pass", "import sys\nsys.modules['corral._native'] = None")
    assert status != 0
    assert "CI needs the C extension" in output


def test_a_marked_test_is_repeated_and_named(tmp_path):
    status, output = run(tmp_path, REPEATABLE + FAILS_ONCE)
    assert status == 0
    assert "test_it.py::test_fails_once: the peer is moody" in output


def test_a_failure_is_printed_before_the_run_ends(tmp_path):
    _, output = run(tmp_path, "def test_a(): assert 1 == 2\ndef test_b(): __import__('os')._exit(1)")
    assert "assert 1 == 2" in output


STACK_TRACES = """
import logging, subprocess, sys
from corral.system.net.address import bracketed

PROGRAM = [sys.executable, "-c", "from corral.system.net.address import bracketed; bracketed(None)"]

def log_an_error():
    try:
        bracketed(None)
    except Exception:
        logging.getLogger("corral.kafka").exception("cannot go on")

@pytest.fixture(scope="module")
def shared_log(tmp_path_factory):
    with (tmp_path_factory.mktemp("shared") / "server.log").open("w") as log:
        yield log

def test_clean(shared_log): pass
def test_here(): log_an_error()
def test_inherited(): subprocess.run(PROGRAM)
def test_file(shared_log): subprocess.run(PROGRAM, stderr=shared_log)
def test_clean_again(shared_log): pass
@pytest.mark.logs_stack_trace
def test_expected(): log_an_error()
"""


def test_a_stack_trace_fails_the_test_in_which_it_was_logged(tmp_path):
    _, output = run(tmp_path, STACK_TRACES, options=["--failed-to", "failed", "--basetemp", "files.d"])
    (tmp_path / "files.d/shared0/server.log").unlink()
    failed = (tmp_path / "failed").read_text().split()
    assert failed == [f"test_it.py::test_{name}" for name in ("here", "inherited", "file")], output


def test_a_test_that_catches_its_timeout_ends_the_run(tmp_path):
    catches = """
import contextlib, time
def test_a():
    for _ in range(2):
        with contextlib.suppress(BaseException):
            time.sleep(100)
"""
    status, output = run(tmp_path, catches, options=("-p", "timeout", "-o", "timeout_func_only=true", "--timeout=1"))
    assert status == 1
    assert "test_it.py::test_a goes on after its timeout" in output
