"""What ``corral ensemble`` and ``corral cluster`` do with several servers or brokers at once, here or over ssh."""

from __future__ import annotations

import functools
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.ops.cluster.members import Remote

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.ops.cluster.members import Health, Member, Outcome

SERVICE_LIMIT_S: Final = 60.0
"""How long to wait until all members serve."""
PARTIAL_START_LIMIT_S: Final = 15.0
"""How long to wait if some members could not be started. The others may be too few to serve."""
SILENCE_S: Final = 3.0
"""A server that was started and does not answer for this time has ended."""
COLUMNS: Final = ("SERVER", "MODE", "ZXID", "CLIENTS", "ADDRESS")
ALREADY_RUNNING: Final = "already running as process"
"""``corral start`` prints this about a server that runs already."""


def report(member: Member, lines: Sequence[str]) -> None:
    for line in lines:
        click.echo(f"{member.name}: {line}")


def run_on_all(members: Sequence[Member], verb: str) -> list[Outcome]:
    """Run a command for all members at the same time, and print the results."""
    with ThreadPoolExecutor(len(members)) as pool:
        outcomes = list(pool.map(lambda member: member.run(verb), members))
    for member, outcome in zip(members, outcomes, strict=True):
        report(member, outcome.lines)
    return outcomes


def ask_all(members: Sequence[Member]) -> list[Health]:
    with ThreadPoolExecutor(len(members)) as pool:
        return list(pool.map(lambda member: member.health(), members))


def report_failures(members: Sequence[Member], succeeded: Sequence[bool], verb: str) -> bool:
    """Print the members for which a command failed. Returns whether it succeeded for all."""
    failed = [member.name for member, well in zip(members, succeeded, strict=True) if not well]
    if failed:
        click.echo(f"{verb} failed for {len(failed)} of {len(members)}: {', '.join(failed)}", err=True)
    return not failed


def await_service(members: Sequence[Member], limit_s: float | None = None) -> bool:
    """Wait until all members serve or have ended, and print their modes. Returns whether all serve."""
    now = time.monotonic()
    deadline = now + (SERVICE_LIMIT_S if limit_s is None else limit_s)
    answered_at = [now] * len(members)
    while True:
        found = ask_all(members)
        now = time.monotonic()
        for n, health in enumerate(found):
            if health.status is None or health.status.is_running:
                answered_at[n] = now
        waited_for = [n for n, health in enumerate(found) if not health.mode and now - answered_at[n] < SILENCE_S]
        if not waited_for or now > deadline:
            break
        time.sleep(max(members[n].poll_s for n in waited_for))
    for member, health in zip(members, found, strict=True):
        trouble = health.status.trouble if health.status is not None and not health.mode else None
        report(member, [health.mode or reason_not_serving(health), *([trouble.problem] if trouble else [])])
    return all(health.mode for health in found)


def reason_not_serving(health: Health) -> str:
    """Why a server does not serve clients."""
    status = health.status
    if status is None:
        return health.complaint or ""
    if status.mode is not None:
        return status.mode
    # Not "no leader", because scripts search the output for the word leader.
    if not status.is_running:
        return "not answering" if status.trouble is not None and status.trouble.process else "not running"
    return "no quorum" if status.kind == "server" else "not a broker"


def print_members(members: Sequence[Member], found: Sequence[Health]) -> None:
    """Print a table with the status of all members, and why some statuses are unknown."""
    rows: list[Sequence[str]] = [COLUMNS]
    for member, health in zip(members, found, strict=True):
        each = health.status
        if each is None:
            rows.append((member.name, "unknown", "", "", ""))
            continue
        clients = "" if each.clients is None else str(each.clients)
        rows.append((member.name, each.mode or reason_not_serving(health), each.zxid or "", clients, each.address))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        click.echo("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    for member, health in zip(members, found, strict=True):
        report(member, (health.complaint or "").splitlines())


def member_as_json(member: Member, health: Health) -> dict[str, object]:
    """The object that ``status --json`` prints for a member."""
    status = health.status.to_json() if health.status is not None else {}
    return {"server": member.name, **status, "error": health.complaint}


def start_all(members: Sequence[Member]) -> bool:
    """Start all members that do not run yet, and wait until all serve. Returns whether they do."""
    outcomes = run_on_all(members, "start")
    succeeded = [each.status == 0 or any(ALREADY_RUNNING in line for line in each.lines) for each in outcomes]
    started = [member for member, well in zip(members, succeeded, strict=True) if well]
    if report_failures(members, succeeded, "start"):
        return await_service(members)
    if started:
        await_service(started, min(SERVICE_LIMIT_S, PARTIAL_START_LIMIT_S))
    return False


def stop_all(members: Sequence[Member]) -> bool:
    """Stop all members. Returns whether that succeeded for all."""
    return report_failures(members, [each.status == 0 for each in run_on_all(members, "stop")], "stop")


def restart_in_turn(members: Sequence[Member]) -> bool:
    """Restart the members one after the other, each after the one before serves again. The leader is last."""
    found = ask_all(members)
    modes = [health.mode for health in found]
    order = sorted(range(len(members)), key=lambda n: (modes[n] is not None, modes[n] == "leader"))
    for done, n in enumerate(order):
        outcome = members[n].run("restart")
        report(members[n], outcome.lines)
        # Without a quorum, no member serves before the others have restarted.
        is_back = outcome.status == 0 and (not any(modes) or await_service([members[n]]))
        if not is_back:
            left = ", ".join(members[other].name for other in order[done + 1 :])
            click.echo(f"{members[n].name} does not serve again{f'; not restarted: {left}' if left else ''}", err=True)
            return False
    return await_service(members)


target_argument = click.argument("target", type=click.Path(exists=True, path_type=Path))


def remote_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options for commands on other hosts to a command, which gets a :class:`Remote`."""

    @click.option(
        "--remote-command",
        envvar="CORRAL_REMOTE_COMMAND",
        show_envvar=True,
        default="corral",
        show_default=True,
        help="The command for corral on the hosts. PATH is often shorter over ssh than in a terminal.",
    )
    @click.option(
        "--ssh-command",
        envvar="CORRAL_SSH_COMMAND",
        show_envvar=True,
        default="ssh",
        show_default=True,
        help="The command for ssh, with its options.",
    )
    @functools.wraps(command)
    def with_remote(remote_command: str, ssh_command: str, **others: object) -> None:
        try:
            words = tuple(shlex.split(ssh_command))
        except ValueError as error:
            raise click.BadParameter(f"{ssh_command!r}: {error}", param_hint="--ssh-command") from error
        if not words:
            raise click.BadParameter("the command is missing", param_hint="--ssh-command")
        command(remote=Remote(words, remote_command), **others)

    return with_remote
