"""`corral apply` finds that 1,000 topics and 1,000 users need no change."""

import json
import resource
import subprocess
import sys
import time
from pathlib import Path

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.errors import BenchError
from bench.harness.report import Section
from bench.harness.results import Result
from corral.testing import Broker

COUNT = 1000
_SECURITY = "org.apache.kafka.common.security"
_BROKER = {
    "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
    "super.users": "User:admin",
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config": f"{_SECURITY}.scram.ScramLoginModule required;",
    "listener.name.plaintext.plain.sasl.jaas.config": (
        f'{_SECURITY}.plain.PlainLoginModule required username="admin" password="bench" user_admin="bench";'
    ),
}
_LOGIN = ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=admin", "sasl.password=bench")


def _write(directory: Path) -> None:
    """A file for each topic with its user, and a file for each password."""
    (directory / "declared").mkdir()
    for name in (f"service-{number}" for number in range(COUNT)):
        acls = [
            {"resource": {"type": "topic", "name": name}, "operations": ["Read", "Write", "Describe"]},
            {"resource": {"type": "group", "name": name, "patternType": "prefix"}, "operations": ["Read"]},
        ]
        specs = {
            "KafkaTopic": {"partitions": 1, "replicas": 1, "config": {"retention.ms": 86400000, "segment.ms": 3600000}},
            "KafkaUser": {
                "authentication": {"type": "scram-sha-512"},
                "authorization": {"type": "simple", "acls": acls},
                "quotas": {"producerByteRate": 1048576},
            },
        }
        documents = (
            json.dumps({"apiVersion": "kafka.strimzi.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
            for kind, spec in specs.items()
        )
        (directory / "declared" / f"{name}.yaml").write_text("\n---\n".join(documents))
        (directory / "secrets" / name).mkdir(parents=True)
        (directory / "secrets" / name / "password").write_text(f"password of {name}")


def _apply(address: str, directory: Path, expected: str) -> dict[str, float]:
    command = [sys.executable, "-m", "corral", "apply", "declared", "--secrets", "secrets", "-b", address]
    command += [f"-X{setting}" for setting in _LOGIN]
    began_s, cpu_s = time.monotonic(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode or not result.stdout.endswith(f"{expected}\n") or "Note:" in result.stderr:
        raise BenchError(f"corral apply has failed:\n{result.stdout[-500:]}{result.stderr[-2000:]}")
    wall_s, cpu_s = time.monotonic() - began_s, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - cpu_s
    say(f"{expected} {wall_s:.1f} s, {cpu_s:.1f} s of CPU")
    return {"wall_s": wall_s, "cpu_s": cpu_s}


def measure(bench: Bench) -> list[Section]:
    """Apply the files once, and again in each round."""
    with bench.directory() as directory, Broker(in_process=False, properties=_BROKER) as broker:
        _write(directory)
        _apply(broker.address, directory, "changes made.")
        result = Result("applying", str(COUNT), f"`apply`, {COUNT:,} topics and {COUNT:,} SCRAM users, no change")
        for _ in range(bench.rounds):
            result.add(results.OURS, _apply(broker.address, directory, "Nothing to change."))
    return [results.section("applying declarations", [results.keep(bench, result)])]
