"""How long a partition takes no records when its leader, one of three brokers, is killed or falls silent."""

import signal

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.broker_cluster import running_cluster
from bench.harness.brokers import chosen_sides
from bench.harness.report import Section
from bench.harness.results import Result

_TOPIC = "failover"
_SESSION_S = 6


def measure(bench: Bench) -> list[Section]:
    """A stopped process stands in for a lost network: its connections stay open, and only a timeout tells."""
    faults = {
        signal.SIGKILL: Result("broker-failover", "killed", "the leader's process is killed"),
        signal.SIGSTOP: Result("broker-failover", "silent", f"the leader falls silent, sessions of {_SESSION_S} s"),
    }
    for side in chosen_sides(bench):
        with running_cluster(bench, side, 3, side.session_timeout(_SESSION_S)) as cluster:
            cluster.create_topic(_TOPIC, 1)
            for round_number in range(1, bench.rounds + 1):
                for fault, result in faults.items():
                    outage_ms = cluster.fail_over(_TOPIC, fault) * 1000
                    result.add(side.name, {"outage_ms": outage_ms})
                    say(f"round {round_number}, {side.name}, {result.name}: {outage_ms:,.0f} ms")
    return [results.section("failover of a broker", [results.keep(bench, result) for result in faults.values()])]
