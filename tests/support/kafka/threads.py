"""The broker's threads in C, driven without an event loop. They take all work, however small."""

from __future__ import annotations

import select
import socket
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from corral.system.data_threads import DataThreads
from corral.system.native import NATIVE
from tests.support.waiting import LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def eager_threads() -> Iterator[DataThreads]:
    threads = DataThreads(4)
    with closing(NATIVE.Threads(1, 0.0)) as threads.native:
        threads.configure(3, 4)
        yield threads


def next_result(threads: DataThreads) -> Any:
    """The arguments for ``done`` of the only transfer."""
    poll = select.poll()
    poll.register(threads.native, select.POLLIN)
    while not (finished := threads.native.take_finished()):
        assert poll.poll(LIMIT_S * 1000)
    ((_, arguments),) = finished
    return arguments


def inspect(threads: DataThreads, buffer: memoryview, start: int, end: int) -> object:
    """What threads find in the frames of ``buffer[start:end]``, as if they had received them."""
    ours, theirs = socket.socketpair()
    theirs.close()
    with ours:
        assert threads.native.receive(NATIVE.Stream(ours.fileno()), buffer, start, end, len(buffer), True, None)
        return next_result(threads)[1]
