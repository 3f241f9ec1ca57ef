"""The processes with real Kafka clients. One serves all runs, so that a client's JVM stays warm."""

import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from bench.harness.brokers import ApacheBroker
from bench.harness.errors import BenchError
from bench.harness.programs import Figures, figures_of, java_classes
from bench.harness.sides import REPOSITORY, java


class ClientLoad:
    """bench/load/ClientLoad.java or bench/load/rdkafka_load.py."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, options: Mapping[str, object], cpu_seconds: Callable[[], float]) -> Figures:
        """One run. ``cpu_s`` of the result is the growth of ``cpu_seconds`` during the measured time.

        The options are the fields of a workload, and ``topic``, ``name`` (the prefix of groups and transactional ids),
        ``properties`` (the file that says how to connect), ``lead_in_ms`` and ``measure_ms``.
        """
        pairs = (f"{name}={int(value) if isinstance(value, bool) else value}" for name, value in options.items())
        print("\t".join(pairs), file=self._process.stdin, flush=True)
        self._line()
        before_s = cpu_seconds()
        self._line()
        cpu_s = cpu_seconds() - before_s
        return {**figures_of(self._line()), "cpu_s": cpu_s}

    def _line(self) -> str:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise BenchError(f"the clients ended with status {self._process.wait()}; their error is above")
        return line


@contextmanager
def running_clients(client: str) -> Iterator[ClientLoad]:
    """``client`` is java or rdkafka."""
    if client == "java":
        jars = ApacheBroker(is_kraft=True).class_path
        class_path = f"{java_classes('ClientLoad', jars)}:{jars}"
        command = [java(), "-Xms3g", "-Xmx3g", "-Xmn1500m", "-XX:+UseSerialGC", "-cp", class_path, "ClientLoad"]
    else:
        command = [sys.executable, str(REPOSITORY / "bench" / "load" / "rdkafka_load.py")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield ClientLoad(process)
        finally:
            process.kill()
