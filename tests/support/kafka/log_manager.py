"""A log manager with a manual clock."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.log.dirs.ports import NO_BROKER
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


def start_work(manager: LogManager, **hooks: Any) -> None:
    """Begin the work in the background. By default, retention and compaction wait for nothing."""
    hooks = {"is_known": lambda *_: True, "removal_delay_ms": lambda _: 0, **hooks}
    manager.start(asyncio.get_running_loop(), replace(NO_BROKER, **hooks))
