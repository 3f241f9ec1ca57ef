"""Transactions of Apache's Java clients, old and new, at both kinds of broker."""

from __future__ import annotations

import signal
import subprocess
from typing import TYPE_CHECKING, Final

import pytest

from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, JAVA, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS
from tests.support.interop.programs import declared_checks

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

CHECKS: Final = declared_checks(JAVA / "KafkaTransactions.java")
NEWEST_JARS: Final = KAFKA_JARS.with_name("kafka-4")


@pytest.fixture(scope="module")
def zookeeper() -> Iterator[Server]:
    with Server(in_process=False) as server:
        yield server


@pytest.mark.parametrize(
    ("first", "then", "jars"),
    [
        pytest.param(APACHE, APACHE, KAFKA_JARS, id="apache"),
        # In CI, apache-then-corral has this client at Corral after a restart. test_coordinators.py has the kill.
        pytest.param(CORRAL, CORRAL, KAFKA_JARS, id="corral", marks=pytest.mark.soak),
        # CI runs this client in test_coordinators.py.
        pytest.param(CORRAL, CORRAL, NEWEST_JARS, id="corral-newest-client", marks=pytest.mark.soak),
        pytest.param(
            APACHE,
            CORRAL,
            KAFKA_JARS,
            id="apache-then-corral",
            marks=pytest.mark.repeat_once(
                "Apache's broker can refuse a record that races with a transaction marker",
                only="^AssertionError: before the restart",
            ),
        ),
        # In CI, Apache's broker takes over our logs in test_logs.py.
        pytest.param(CORRAL, APACHE, KAFKA_JARS, id="corral-then-apache", marks=pytest.mark.soak),
    ],
)
def test_transactions(zookeeper: Server, tmp_path: Path, first: Sequence[str], then: Sequence[str], jars: Path) -> None:
    """The broker is replaced in the middle of a transaction; Corral's is killed when it replaces itself."""
    program = compiled("KafkaTransactions", jars)
    results, failed = {}, "before"
    often = {"transaction_abort_timed_out_transaction_cleanup_interval_ms": 500}
    with KafkaBroker(first, f"{zookeeper.address}{tmp_path}", tmp_path, **often) as broker:
        errors = (tmp_path / "errors").open("w")
        with (
            errors,
            subprocess.Popen(
                [*program, broker.address], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as process,
        ):
            assert process.stdin is not None
            assert process.stdout is not None
            for line in process.stdout:
                if line == "? restart\n":
                    if "failed" not in results.values():
                        failed = "after"
                    if first is then is CORRAL:
                        broker.crash()
                    else:
                        broker.end(signal.SIGTERM)
                    broker.command = then
                    broker.start()
                    process.stdin.write("done\n")
                    process.stdin.flush()
                elif line.startswith(("ok ", "failed ")):
                    outcome, _, check = line.strip().partition(" ")
                    results[check] = outcome
    assert results == dict.fromkeys(CHECKS, "ok"), f"{failed} the restart: {(tmp_path / 'errors').read_text()[-5000:]}"
