"""One seed after another, on as many cores as wanted."""

from __future__ import annotations

from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from itertools import islice
from multiprocessing import get_context
from typing import TYPE_CHECKING, TypeVar

from corral.system.child_python import safe_module_path

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

V = TypeVar("V")


def run_all(simulate: Callable[[int], V], seeds: Iterable[int], jobs: int) -> Iterator[V]:
    """Run ``jobs`` simulations at once, each in a process of its own, and return verdicts in the order of their ends.

    ``simulate`` must be picklable. Raises BrokenProcessPool if one of the processes is killed.
    """
    waiting = iter(seeds)
    # A forked process would inherit the open files and locks of this one.
    with safe_module_path(), ProcessPoolExecutor(jobs, mp_context=get_context("spawn")) as pool:
        running = {pool.submit(simulate, seed) for seed in islice(waiting, jobs)}
        while running:
            ended, running = wait(running, return_when=FIRST_COMPLETED)
            for each in ended:
                yield each.result()
            running |= {pool.submit(simulate, seed) for seed in islice(waiting, len(ended))}
