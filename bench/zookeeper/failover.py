"""How long nobody writes when the leader of an ensemble is killed."""

import os
import signal
import time

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.members import Members
from bench.harness.programs import run
from bench.harness.report import Section
from bench.harness.results import Result
from bench.harness.writer import Acknowledged, Writer
from bench.zookeeper.ensemble import MEMBERS

_STEADY_S = 1.0
_LIMIT_S = 60.0


def measure(bench: Bench) -> list[Section]:
    kills_each = -(-bench.kills // bench.rounds)
    result = Result("failover", "killed", f"the leader of {MEMBERS} servers is killed")
    for round_number, _, side in bench.turns():
        with bench.ensemble(side, MEMBERS) as members:
            run("zkload", members.addresses, "-c", 30, "-r", 0, "-t", bench.warm_up_s)
            for _ in range(kills_each):
                outage_ms = _fail_over(members) * 1000
                result.add(side.name, {"outage_ms": outage_ms})
                say(f"round {round_number}, {side.name}: next write after {outage_ms:.0f} ms")
    return [results.section("failover", [results.keep(bench, result)])]


def _fail_over(members: Members) -> float:
    """Seconds from the death of the leader to the next write; then it is back and in step."""
    leader = members.leader()
    survivors = [members.servers[number].port for number in members.followers()]
    with Writer(survivors) as writer:
        steady_s = time.monotonic() + _STEADY_S
        writer.run(lambda acknowledged: acknowledged.sent_s > steady_s, _LIMIT_S)
        server = members.servers[leader]
        killed_s = time.monotonic()
        os.kill(server.pid, signal.SIGKILL)
        first = writer.run(lambda acknowledged: _is_after(acknowledged, killed_s), _LIMIT_S)
    server.kill()  # it is dead, and must be waited for
    members.start(leader)
    members.leader()
    return first.answered_s - killed_s


def _is_after(acknowledged: Acknowledged, moment_s: float) -> bool:
    return acknowledged.sent_s > moment_s
