"""Hints name the running interpreter and the libraries, never the name corral."""

import shlex
import sys

from corral.system.extras import install_hint


def test_the_hint_names_interpreter_and_libraries():
    words = shlex.split(install_hint("timeline"))
    assert words[:4] == [sys.executable, "-m", "pip", "install"]
    assert [word[:6] for word in words[4:]] == ["duckdb", "sqlglo"]


def test_without_metadata_the_hint_names_the_checkout(monkeypatch):
    monkeypatch.setattr("importlib.metadata.requires", lambda _: None)
    assert install_hint("s3").endswith("pip install '.[s3]' in the checkout of Corral")
