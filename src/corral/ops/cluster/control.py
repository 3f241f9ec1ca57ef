"""Starts, stops and restarts several servers or brokers at once, here or over ssh."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.ops.cluster.members import Health, Member, Outcome
    from corral.ops.reporter import Reporter

SERVICE_LIMIT_S: Final = 60.0
"""How long to wait until all members serve."""
PARTIAL_START_LIMIT_S: Final = 15.0
"""How long to wait if some members could not be started. The others may be too few to serve."""
SILENCE_S: Final = 3.0
"""A server that was started and does not answer for this time has ended."""
ALREADY_RUNNING: Final = "already running as process"
"""``corral start`` prints this about a server that runs already."""


def report(reporter: Reporter, member: Member, lines: Sequence[str]) -> None:
    """Report lines with the name of their member."""
    for line in lines:
        reporter.info(f"{member.name}: {line}")


def run_on_all(reporter: Reporter, members: Sequence[Member], verb: str) -> list[Outcome]:
    """Run a command for all members at the same time, and report the results."""
    with ThreadPoolExecutor(len(members)) as pool:
        outcomes = list(pool.map(lambda member: member.run(verb), members))
    for member, outcome in zip(members, outcomes, strict=True):
        report(reporter, member, outcome.lines)
    return outcomes


def ask_all(members: Sequence[Member]) -> list[Health]:
    """The health of all members, which are asked at the same time."""
    with ThreadPoolExecutor(len(members)) as pool:
        return list(pool.map(lambda member: member.health(), members))


def report_failures(reporter: Reporter, members: Sequence[Member], succeeded: Sequence[bool], verb: str) -> bool:
    """Report the members for which a command failed. Returns whether it succeeded for all."""
    failed = [member.name for member, well in zip(members, succeeded, strict=True) if not well]
    if failed:
        reporter.error(f"{verb} failed for {len(failed)} of {len(members)}: {', '.join(failed)}")
    return not failed


def await_service(reporter: Reporter, members: Sequence[Member], limit_s: float | None = None) -> bool:
    """Wait until all members serve or have ended, and report their modes. Returns whether all serve."""
    now = time.monotonic()
    deadline = now + (SERVICE_LIMIT_S if limit_s is None else limit_s)
    responded_at = [now] * len(members)
    while True:
        found = ask_all(members)
        now = time.monotonic()
        for n, health in enumerate(found):
            if health.status is None or health.status.is_running:
                responded_at[n] = now
        waited_for = [n for n, health in enumerate(found) if not health.mode and now - responded_at[n] < SILENCE_S]
        if not waited_for or now > deadline:
            break
        time.sleep(max(members[n].poll_s for n in waited_for))
    for member, health in zip(members, found, strict=True):
        trouble = health.status.trouble if health.status is not None and not health.mode else None
        report(reporter, member, [health.mode or reason_not_serving(health), *([trouble.problem] if trouble else [])])
    return all(health.mode for health in found)


def reason_not_serving(health: Health) -> str:
    """Why a server does not serve clients."""
    status = health.status
    if status is None:
        return health.error or ""
    if status.mode is not None:
        return status.mode
    # Not "no leader", because scripts search the output for the word leader.
    if not status.is_running:
        return "not answering" if status.trouble is not None and status.trouble.process else "not running"
    return "no quorum" if status.kind == "server" else "not a broker"


def member_as_json(member: Member, health: Health) -> dict[str, object]:
    """The object that ``status --json`` prints for a member."""
    status = health.status.to_json() if health.status is not None else {}
    return {"server": member.name, **status, "error": health.error}


def start_all(reporter: Reporter, members: Sequence[Member]) -> bool:
    """Start all members that do not run yet, and wait until all serve. Returns whether they do."""
    outcomes = run_on_all(reporter, members, "start")
    succeeded = [each.status == 0 or any(ALREADY_RUNNING in line for line in each.lines) for each in outcomes]
    started = [member for member, well in zip(members, succeeded, strict=True) if well]
    if report_failures(reporter, members, succeeded, "start"):
        return await_service(reporter, members)
    if started:
        await_service(reporter, started, min(SERVICE_LIMIT_S, PARTIAL_START_LIMIT_S))
    return False


def stop_all(reporter: Reporter, members: Sequence[Member]) -> bool:
    """Stop all members. Returns whether that succeeded for all."""
    return report_failures(
        reporter, members, [each.status == 0 for each in run_on_all(reporter, members, "stop")], "stop"
    )


def restart_in_turn(reporter: Reporter, members: Sequence[Member]) -> bool:
    """Restart the members one after the other, each after the one before serves again. The leader is last."""
    found = ask_all(members)
    modes = [health.mode for health in found]
    order = sorted(range(len(members)), key=lambda n: (modes[n] is not None, modes[n] == "leader"))
    for done, n in enumerate(order):
        outcome = members[n].run("restart")
        report(reporter, members[n], outcome.lines)
        # Without a quorum, no member serves before the others have restarted.
        is_back = outcome.status == 0 and (not any(modes) or await_service(reporter, [members[n]]))
        if not is_back:
            left = ", ".join(members[other].name for other in order[done + 1 :])
            reporter.error(f"{members[n].name} does not serve again{f'; not restarted: {left}' if left else ''}")
            return False
    return await_service(reporter, members)
