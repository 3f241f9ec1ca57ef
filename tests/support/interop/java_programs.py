"""Compiles the Java clients of the tests."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING, Final

from tests.support.interop.peers import HERE, QUIET_JVM, class_path

if TYPE_CHECKING:
    from pathlib import Path


JAVA: Final = HERE / "java"


def compiled(name: str, jars: Path, classes: Path) -> list[str]:
    """Compiles one of the programs; returns the command that runs it."""
    sources = [str(JAVA / f"{source}.java") for source in ("Checks", name)]
    lint = "-Xlint:all,-classfile"
    subprocess.run(["javac", "-d", str(classes), "-cp", class_path(jars), lint, *sources], check=True)
    return ["java", *QUIET_JVM, "-cp", class_path(jars, classes, JAVA), name]
