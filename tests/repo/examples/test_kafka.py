"""The examples for Kafka's clients, as real processes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.support.example_programs import Program
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from corral.testing import BrokerAddress


def test_each_subscriber_gets_every_message(kafka_shared: BrokerAddress) -> None:
    kafka_shared.broker.create_topic("news")
    with (
        Program("kafka_pubsub.py", kafka_shared, "subscribe", "billing") as billing,
        Program("kafka_pubsub.py", kafka_shared, "subscribe", "shipping") as shipping,
        Program("kafka_pubsub.py", kafka_shared, "publish", "one", "two"),
    ):
        for name, subscriber in (("billing", billing), ("shipping", shipping)):
            subscriber.find(f"{name}: one")
            subscriber.find(f"{name}: two")


def test_each_job_goes_to_one_worker(kafka_shared: BrokerAddress) -> None:
    with (
        Program("kafka_queue.py", kafka_shared, "work", "anna") as anna,
        Program("kafka_queue.py", kafka_shared, "work", "ben") as ben,
    ):
        printed: list[str] = []
        added: list[str] = []
        # Which worker is quicker is chance, so there are new jobs until both have had one.
        while len({line.partition(": ")[0] for line in printed}) < 2:
            jobs = [f"job-{len(added) + number}" for number in range(4)]
            with Program("kafka_queue.py", kafka_shared, "add", *jobs) as adding:
                adding.end()
            added += jobs
            take_lines(printed, len(added), anna, ben)
    assert sorted(line.partition(": ")[2] for line in printed) == sorted(added)


def take_lines(printed: list[str], count: int, *programs: Program) -> None:
    """Move what the programs print to a list, until it has ``count`` lines."""

    def take() -> bool:
        for program in programs:
            while (line := program.next_line()) is not None:
                printed.append(line)
        return len(printed) == count

    wait_until(take, f"{count} jobs are done")


def test_a_peak_is_smoothed(kafka_shared: BrokerAddress) -> None:
    with Program("kafka_peak.py", kafka_shared, "300") as program:
        # Orders wait while others are handled.
        waiting = program.find(r" +\d+\.\d +300 +\d+ +\d+ +(\d+)")[1]
        assert int(waiting) > 0
        program.find("300 orders handled, none lost")
    assert len(kafka_shared.broker.records("orders")) == 300


@pytest.mark.slow
def test_consumers_change_to_another_cluster_and_back() -> None:
    with Program("move.py", "50") as program:
        program.find("150 orders, each billed once")
        program.end()
