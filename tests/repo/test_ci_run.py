"""``.ci/run`` as a program, in a small repository whose checks look for the word "bug"."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

pytestmark = pytest.mark.slow

FILES = {
    ".gitignore": ".venv\n.peers\n__pycache__\n",
    ".ci/suites.toml": """
        [groups]
        shared = ["src/shared/"]
        [suites.core]
        make = ["test"]
        [suites.one]
        make = ["one"]
        peers = ["first"]
        guards = ["src/one.txt", "@shared"]
        [suites.two]
        tests = ["tests/two/"]
        peers = ["second"]
        guards = ["@shared"]
        rotates = false
    """,
    "Makefile": (
        ".venv/.ready:\n\tmkdir -p .venv && touch $@\n"
        'test:\n\ttest "$$CI,$$PYTEST_ADDOPTS,$$CORRAL_NATIVE" = true,,\n'
        'one:\n\t! grep bug src/one.txt\n\ttest "$$(ls -L $$CORRAL_PEERS)" = first\n'
        "hang:\n\tsleep 600 & echo $$! >pid.new && mv pid.new pid && wait\n"
        "slow:\n\t! grep -r bug tests/two\n\techo $(ARGS) | grep -e --suite=two\n"
    ),
    "tools/peers.sh": '#!/bin/sh\nfor peer; do [ "$peer" = --host ] || mkdir -p ".peers/$peer"; done\n',
    "tools/peers/second/conda.txt": "second=1\n",
    "src/one.txt": "",
    "src/shared/a.txt": "",
    "tests/two/test_a.txt": "",
}


class Checkout:
    def __init__(self, root):
        self.root = root
        self.environment = os.environ | {"TMPDIR": str(root.parent)}

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def git(self, *words):
        identity = ["-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *words], cwd=self.root, check=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--quiet", "--message=a")

    def run(self, *arguments, status=0, **variables):
        done = subprocess.run(
            [self.root / ".ci/run", *arguments],
            env=self.environment | variables,
            capture_output=True,
            text=True,
            timeout=OUTSIDE_LIMIT_S,
            check=False,
        )
        assert (done.returncode, "Traceback" in done.stderr) == (status, False), done.stdout + done.stderr
        return done.stderr if status == 2 else done.stdout

    def assert_due(self, *names):
        assert self.run("due", status=int(bool(names))).split() == list(names)


@pytest.fixture
def new(tmp_path):
    checkout = Checkout(tmp_path / "checkout")
    for name, text in FILES.items():
        checkout.write(name, text)
    (checkout.root / "tools/peers.sh").chmod(0o755)
    shutil.copy(REPOSITORY / ".ci/run", checkout.root / ".ci")
    shutil.copytree(REPOSITORY / "tools/ci", checkout.root / "tools/ci")
    checkout.git("init", "--quiet", "--initial-branch=main")
    checkout.commit()
    return checkout


@pytest.fixture
def passed(new):
    new.assert_due("one", "two")
    new.run("all")
    new.commit()
    new.assert_due()
    return new


@pytest.mark.parametrize(("file", "suite"), [("src/one.txt", "one"), ("tests/two/test_a.txt", "two")])
def test_a_planted_bug_makes_the_plain_run_red_until_it_is_fixed(passed, file, suite):
    passed.write(file, "bug")
    passed.commit()
    assert f"The errors and the last lines of {suite}." in passed.run(status=1)
    passed.assert_due(suite)
    passed.write(file, "fixed")
    passed.commit()
    command = passed.run("core").splitlines()[-1]
    assert command == f".ci/run {suite}"
    passed.run(*command.split()[1:])
    passed.assert_due()


def test_each_kind_of_change_makes_a_suite_due(passed):
    declaration = FILES[".ci/suites.toml"]
    for name, text, due in (
        ("README.md", "a", []),
        (".ci/suites.toml", f"# a comment{declaration}", []),
        (".ci/suites.toml", declaration.replace('["one"]', '["one", "test"]'), ["one"]),
        (".ci/suites.toml", declaration.replace('["second"]', "[]"), ["two"]),
        ("src/shared/new.txt", "", ["one", "two"]),
        ("tools/peers/second/conda.txt", "second=2\n", ["two"]),
    ):
        passed.write(name, text)
        passed.assert_due(*due)
        passed.git("stash", "--quiet", "--include-untracked")
    passed.git("mv", "src/shared/a.txt", "src/shared/b.txt")
    passed.assert_due("one", "two")


def test_passes_survive_a_rebase_over_those_of_another_suite(passed):
    for branch, file, suite in (("a", "src/one.txt", "one"), ("b", "tests/two/test_a.txt", "two")):
        passed.git("switch", "--quiet", "--create", branch, "main")
        passed.write(file, "better")
        passed.commit()
        passed.run(suite)
        passed.commit()
    passed.git("rebase", "--quiet", "a")
    passed.assert_due()


def test_a_pass_with_uncommitted_files_is_not_recorded(new):
    new.write("src/forgotten.txt", "")
    assert "Nothing is recorded, because src/forgotten.txt is not committed" in new.run("one")
    new.assert_due("one", "two")


def test_only_the_peers_of_the_plan_are_installed_and_a_suite_sees_only_its_own(passed):
    shutil.rmtree(passed.root / ".peers")
    passed.run()
    assert [(passed.root / ".peers" / name).exists() for name in ("first", "second")] == [True, False]
    passed.run("two", "one")


def test_a_peer_that_cannot_be_installed_fails_the_run(new):
    new.write("tools/peers.sh", '#!/bin/sh\n[ "$1" = --host ]\n')
    new.commit()
    assert "The errors and the last lines of one.peers" in new.run("one", status=1)


def test_variables_that_would_weaken_a_run_do_not_reach_it(new):
    new.run("core", PYTEST_ADDOPTS="-k little", CORRAL_NATIVE="0")
    new.write("src/one.txt", "bug")
    new.run("one", status=1, MAKEFLAGS="-i", GNUMAKEFLAGS="-i")


def test_a_copy_without_history_knows_what_is_due(passed):
    shutil.rmtree(passed.root / ".git")
    passed.assert_due()
    assert "Nothing is recorded" in passed.run()


def test_an_unknown_suite_is_refused(new):
    assert "three is not a suite" in new.run("one", "three", status=2)


def test_a_shallow_clone_records_nothing(new):
    new.git("clone", "--quiet", "--depth=1", f"file://{new.root}", "../shallow")
    assert "Nothing is recorded, because this copy lacks" in Checkout(new.root.with_name("shallow")).run("one")


@pytest.mark.parametrize(
    ("file", "text", "message"),
    [
        ("passed.toml", "<<<<<<< HEAD\n", "keep either side of each conflict"),
        ("suites.toml", "[suites.core]\nguard = []\n", "suite core: unknown key guard"),
        ("suites.toml", "[suites.core]\nguards = ['@brokr']\n", "suite core: there is no group brokr"),
        ("suites.toml", "[suites.core\n", "line 1"),
        ("suites.toml", "[suite.core]\n", "unknown table suite"),
        ("suites.toml", "[suites.core]\nmake = 'test'\n", "suite core: make must be a list"),
        ("suites.toml", "\ufeff[suites.core]\nguards = ['src/']\n", "suite core: it would check nothing"),
    ],
)
def test_a_file_that_is_not_understood_is_named(new, file, text, message):
    new.write(f".ci/{file}", text)
    error = new.run("due", status=2)
    assert f".ci/{file}" in error
    assert message in error


def test_sigterm_ends_the_running_steps(new):
    new.write(".ci/suites.toml", "[suites.core]\nmake = ['hang']\n")
    with subprocess.Popen([new.root / ".ci/run"], env=new.environment, stdout=subprocess.DEVNULL) as run:
        try:
            wait_until((new.root / "pid").exists)
        finally:
            run.terminate()
    assert run.returncode == 128 + signal.SIGTERM
    # A zombie has no working directory.
    wait_until(lambda: not Path("/proc", (new.root / "pid").read_text().strip(), "cwd").exists())


def test_tests_in_a_hook_of_git_leave_its_repository_alone(new):
    before = {path: path.read_bytes() for path in (new.root / ".git").rglob("*") if path.is_file()}
    hook = {"GIT_DIR": str(new.root / ".git"), "GIT_INDEX_FILE": str(new.root / ".git/index")}
    command = [sys.executable, "-m", "pytest", f"--basetemp={new.root.parent}/inner", "tests/repo/test_ci_plan.py"]
    subprocess.run(command, cwd=REPOSITORY, env=os.environ | hook, check=True, timeout=OUTSIDE_LIMIT_S)
    assert {path: path.read_bytes() for path in before} == before
