"""A log manager with a manual clock."""

from pathlib import Path
from typing import Any

from corral.kafka.log.dirs.manager import LogManager
from corral.system.clock import Clock

TOPIC_ID = bytes(range(16))


class HandClock(Clock):
    """Stands still until the test moves it."""

    now_ms = 1_000_000

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic_ms(self) -> int:
        return self.now_ms


def opened(*paths: Path, **arguments: Any) -> LogManager:
    manager = LogManager(paths, **arguments)
    manager.open(1, "cluster")
    return manager
