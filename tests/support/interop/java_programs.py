"""Compiles the Java clients of the tests, each once for all processes of the tests."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.support.interop.peers import HERE, KAFKA_JARS, QUIET_JVM, class_path, java

JAVA: Final = HERE / "java"


def compiled(name: str, jars: Path, *options: str) -> list[str]:
    """The command that runs one of the programs, with further options for the JVM."""
    # Kafka's tools would find log4j.properties there, and log among the output that tests compare.
    log_settings = [] if jars == KAFKA_JARS else [JAVA]
    return [*java(jars, classes_of(name, jars), *log_settings), *options, name]


def classes_of(name: str, jars: Path) -> Path:
    """The directory with the classes of a program. It is kept with the jars until these or a source change."""
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sorted(JAVA.glob("*.java")))).hexdigest()
    classes = jars / "classes" / f"{name}-{digest[:16]}"
    if classes.exists():
        return classes
    classes.parent.mkdir(exist_ok=True)
    new = Path(tempfile.mkdtemp(dir=classes.parent))
    javac = ["javac", *(f"-J{option}" for option in QUIET_JVM), "-proc:none", "-Xlint:all,-classfile"]
    subprocess.run([*javac, "-d", new, "-cp", class_path(jars), "-sourcepath", JAVA, JAVA / f"{name}.java"], check=True)
    with suppress(OSError):  # Another process was faster.
        new.rename(classes)
    shutil.rmtree(new, ignore_errors=True)
    return classes
