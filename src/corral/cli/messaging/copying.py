"""How far replicas are that are being moved: bytes, rate and time left."""

from __future__ import annotations

import sys
import time
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from corral.cli.progress import RecentRate, make_bar
from corral.kafka.admin.cluster import describe_log_dirs, replica_sizes

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from corral.cli.messaging.cluster import Cluster
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.protocol.partitions import TopicPartition

_RATE_OVER_S: Final = 60.0
"""Brokers copy in bursts, so the rate is that of the last minute."""
_LINE_EVERY_S: Final = 30.0
"""Without a terminal, the progress is a line from time to time."""


class Copied(NamedTuple):
    """How many bytes the new replicas have, and how many they need."""

    done: int
    total: int


class Sizes:
    """What the brokers say of the sizes of moved replicas."""

    def __init__(self, cluster: Cluster, moves: Mapping[TopicPartition, Reassignment]) -> None:
        self._cluster = cluster
        self._moves = moves
        self._sizes: dict[TopicPartition, dict[int, int]] = {partition: {} for partition in moves}
        self._needed: dict[TopicPartition, int] = {}

    def read(self, moving: Collection[TopicPartition]) -> Copied:
        """Ask the brokers that ``moving`` partitions concern. All others have been copied."""
        brokers = {broker for partition in moving for broker in self._moves[partition].replicas}
        # A broker that is away for a moment still has what it had.
        directories, _ = self._cluster.run(describe_log_dirs, brokers, moving).split()
        for partition, sizes in replica_sizes(directories).items():
            self._sizes.setdefault(partition, {}).update(sizes)
        done = total = 0
        for partition, move in self._moves.items():
            sizes = self._sizes[partition]
            if partition in moving:
                self._needed[partition] = max((sizes.get(broker, 0) for broker in move.original), default=0)
            needed = self._needed.get(partition, 0)
            total += needed * len(move.adding)
            done += sum(min(sizes.get(broker, 0), needed) if partition in moving else needed for broker in move.adding)
        return Copied(done, total)


class Rate:
    """The progress of the last minute, as text."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._rate = RecentRate(_RATE_OVER_S, clock)

    def describe(self, copied: Copied) -> str:
        """Bytes, rate and time left."""
        from rich.filesize import decimal

        rate = self._rate.update(copied.done)
        text = f"{decimal(copied.done)} of {decimal(copied.total)}"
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
