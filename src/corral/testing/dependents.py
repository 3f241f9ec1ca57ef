"""The running programs of a test that keep their state in a broker's topics, so that clearing it can restart them."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator


class Dependent(Protocol):
    """A program such as a schema registry."""

    def start(self) -> None:
        """Return once it serves."""

    def stop(self) -> None:
        """Return once it has no connection to the broker."""


_running: Final[dict[Dependent, list[str]]] = {}


def add(dependent: Dependent, bootstrap_servers: str) -> None:
    """Note that a program runs on these brokers."""
    _running[dependent] = bootstrap_servers.replace("localhost:", "127.0.0.1:").split(",")


def discard(dependent: Dependent) -> None:
    """Note that a program has stopped."""
    _running.pop(dependent, None)


@contextlib.contextmanager
def stopped(address: str) -> Iterator[None]:
    """Stop the programs on the broker with this address, and start them again after the block."""
    with contextlib.ExitStack() as stack:
        for dependent, servers in dict(_running).items():
            if address.replace("localhost:", "127.0.0.1:") in servers:
                dependent.stop()
                stack.callback(dependent.start)
        yield
