"""Moves replicas for a command, and shows how far they are: bytes, rate and time left."""

from __future__ import annotations

import signal
import sys
import threading
import time
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from corral.cli.progress import RecentRate, make_bar
from corral.kafka.admin.executor import POLL_MAX_S, POLL_S, PlanExecutor
from corral.kafka.admin.moves import Copied, Sizes, begin_moves, confirm_moves
from corral.kafka.admin.replicas import list_reassignments
from corral.kafka.admin.throttle import Throttle
from corral.system.backoff import Backoff
from corral.system.settings.values import LONG_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from corral.cli.messaging.cluster import Cluster
    from corral.kafka.admin.rebalancing import Proposal
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.protocol.partitions import TopicPartition

_RATE_OVER_S: Final = 60.0
"""Brokers copy in bursts, so the rate is that of the last minute."""
_LINE_EVERY_S: Final = 10.0
"""Without a terminal, the progress is a line from time to time."""


throttle_option = click.option(
    "--throttle",
    type=click.IntRange(1, LONG_MAX),
    metavar="BYTES",
    help="The bytes per second that each broker may send and receive for the move.",
)


class Limits(NamedTuple):
    """For each broker: the bytes per second, if they are limited, and the moves at a time."""

    rate: int | None
    moves: int
    keeps_lower: bool
    """Whether a broker keeps a lower rate that it has."""


def carry_out(cluster: Cluster, proposal: Proposal, rate: int | None, *, wait: bool = True) -> None:
    """Begin all moves of a plan at once, and show their progress until they have ended."""
    throttle = Throttle()
    with _throttled(cluster, throttle, rate, "The replicas go on moving"):
        cluster.run(begin_moves, proposal, throttle, rate, is_attended=wait)
        if wait and proposal.moves:
            _wait(cluster, proposal.moves)
    if wait:
        cluster.run(confirm_moves, proposal.moves)


def carry_out_in_turn(cluster: Cluster, proposal: Proposal, limits: Limits) -> None:
    """Begin a few moves of a plan at a time, and show the progress until all have ended."""
    throttle = Throttle(keeps_lower=limits.keeps_lower)
    with _throttled(cluster, throttle, limits.rate, "No further move begins. The running ones go on"):
        if not proposal.moves:
            return
        executor = PlanExecutor(proposal, throttle, limits.rate, limits.moves)
        sizes, backoff = Sizes(proposal.moves), Backoff(POLL_S, POLL_MAX_S)
        cluster.run(executor.begin)
        with copying_progress(len(proposal.moves)) as show:
            while executor.left:
                show(len(executor.left), cluster.run(sizes.read, executor.left))
                time.sleep(backoff.next())
                if cluster.run(executor.advance):
                    backoff.reset()


@contextmanager
def _throttled(cluster: Cluster, throttle: Throttle, rate: int | None, after_interrupt: str) -> Iterator[None]:
    with _interrupted_by_signals():
        try:
            yield
        except KeyboardInterrupt:
            limit = " without the throttle" if throttle.needs_release else ", throttled until they are done"
            click.echo(
                f"{after_interrupt}{limit if rate else ''}. Repeat the command to continue;"
                " with --cancel it takes the unfinished moves back.",
                err=True,
            )
            raise
        finally:
            cluster.run(throttle.release)


@contextmanager
def _interrupted_by_signals() -> Iterator[None]:
    """A closed terminal or a deleted pod ends the command as Ctrl-C does, so that it can remove its throttle."""
    is_main = threading.current_thread() is threading.main_thread()
    numbers = [one for one in (signal.SIGTERM, signal.SIGHUP) if is_main and signal.getsignal(one) is signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def _wait(cluster: Cluster, moves: Mapping[TopicPartition, Reassignment]) -> None:
    sizes = Sizes(moves)
    backoff = Backoff(POLL_S, POLL_MAX_S)
    with copying_progress(len(moves)) as show:
        while left := moves.keys() & cluster.run(list_reassignments).keys():
            show(len(left), cluster.run(sizes.read, left))
            time.sleep(backoff.next())


class Rate:
    """The progress of the last minute, as text."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._rate = RecentRate(_RATE_OVER_S, clock)

    def describe(self, copied: Copied) -> str:
        """Bytes, rate and time left."""
        from rich.filesize import decimal

        rate = self._rate.update(copied.done)
        text = f"{decimal(copied.done)} of {decimal(copied.total)}"
        if copied.silent:
            return f"{text}, waiting for broker {copied.silent[0]}"
        if rate <= 0:
            return text
        left = timedelta(seconds=round((copied.total - copied.done) / rate))
        return f"{text}, {decimal(int(rate))}/s, {left} left"


@contextmanager
def copying_progress(partitions: int) -> Iterator[Callable[[int, Copied], None]]:
    """Show the progress while the block runs. It gets a function that takes the partitions left, and the bytes."""
    rate = Rate()

    def describe(left: int, copied: Copied) -> str:
        return f"{partitions - left} of {partitions} partitions, {rate.describe(copied)}"

    if not sys.stderr.isatty():
        last_s = time.monotonic()

        def print_line(left: int, copied: Copied) -> None:
            nonlocal last_s
            text = describe(left, copied)
            if time.monotonic() - last_s >= _LINE_EVERY_S:
                last_s = time.monotonic()
                click.echo(text, err=True)

        yield print_line
        return

    with make_bar() as bar:
        task = bar.add_task(f"0 of {partitions} partitions")
        yield lambda left, copied: bar.update(
            task, description=describe(left, copied), completed=copied.done, total=max(copied.total, 1)
        )
