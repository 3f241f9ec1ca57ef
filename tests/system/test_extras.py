"""Hints name the running interpreter and the libraries, never the name corral."""

import shlex
import sys

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.system import extras
from corral.system.extras import install_hint


def test_the_hint_names_interpreter_and_libraries():
    words = shlex.split(install_hint("timeline"))
    assert words[:4] == [sys.executable, "-m", "pip", "install"]
    assert [word[:6] for word in words[4:]] == ["duckdb", "sqlglo"]


def test_without_metadata_the_hint_names_the_checkout(monkeypatch):
    monkeypatch.setattr("importlib.metadata.requires", lambda _: None)
    assert install_hint("s3").endswith("pip install '.[s3]' in the checkout of Corral")


@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"pyvenv.cfg": "home = /usr/bin\nuv = 0.13.15\n"}, "uv pip install --python {python}"),
        ({"pyvenv.cfg": "uv = 0.13.15\n", "pipx_metadata.json": "{}"}, "pipx inject corral-next"),
        ({"pyvenv.cfg": "home = /usr/bin\n"}, "pip --python {python} install"),
    ],
)
def test_without_pip_the_hint_names_the_tool_that_made_the_environment(tmp_path, monkeypatch, files, command):
    prefix = tmp_path / "corral-next"
    prefix.mkdir()
    for name, text in files.items():
        (prefix / name).write_text(text)
    monkeypatch.setattr(sys, "prefix", str(prefix))
    monkeypatch.setattr(extras, "find_spec", lambda _: None)
    assert install_hint("s3").startswith(command.format(python=shlex.quote(sys.executable)) + " 'boto3>=")


@pytest.mark.parametrize("command", ["check", "run"])
def test_a_command_of_the_timeline_names_its_missing_libraries(tmp_path, monkeypatch, command):
    path = tmp_path / "clicks.toml"
    path.write_text('topic = "clicks"\nservers = "127.0.0.1:1"\ndimensions = ["page"]\n')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "duckdb", None)
    for name in ("corral.timeline.storage", "corral.timeline.rollup.fields"):
        monkeypatch.delitem(sys.modules, name, raising=False)
    result = CliRunner().invoke(corral, ["timeline", command, str(path)])
    assert result.stderr == f"Error: duckdb is missing: install it with {install_hint('timeline')}\n"
