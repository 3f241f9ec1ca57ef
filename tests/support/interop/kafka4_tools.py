"""Kafka 4's command-line tools, many of them in one JVM."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.support.interop.kafka_brokers import JAVA, LIMIT_S
from tests.support.interop.peers import KAFKA_JARS, java

if TYPE_CHECKING:
    from pathlib import Path

JARS: Final = KAFKA_JARS.with_name("kafka-4")


class Result(NamedTuple):
    status: int
    output: str


class Tools:
    """Runs commands as they come. A context manager."""

    def __init__(self, directory: Path) -> None:
        source = directory / "KafkaTools.java"
        # Kafka 4.4 has moved the class.
        source.write_text((JAVA / source.name).read_text().replace("utils.Exit;", "utils.internals.Exit;"))
        command = [*java(JARS), str(source), "/dev/stdin"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_) -> None:
        self._process.kill()
        self._process.communicate(timeout=LIMIT_S)

    def run(self, command: str) -> Result:
        """``command`` begins with a class of ``org.apache.kafka.tools``."""
        self._process.stdin.write("org.apache.kafka.tools." + command.replace(" ", "\t") + "\n")
        self._process.stdin.flush()
        lines = []
        for line in self._process.stdout:
            if line.startswith("status "):
                return Result(int(line.split()[1]), "".join(lines))
            if not line.startswith(("$ ", "SLF4J", "\tat ")):
                lines.append(line)
        raise AssertionError(f"the JVM has ended: {lines}")
