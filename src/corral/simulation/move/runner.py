"""``corral move run`` on a simulated terminal."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from corral.kafka.copying.errors import CopyError
from corral.move.worker import Worker
from corral.simulation.move.terminal import RepeatError

if TYPE_CHECKING:
    from corral.kafka.copying.client import CopyClient
    from corral.move.refresh.model import RunOptions
    from corral.simulation.move.terminal import Terminal


class Runner:
    """Starts a run again when it was killed, or asks for that."""

    def __init__(self, terminal: Terminal) -> None:
        self.worker: Worker | None = None
        """That of the latest attempt."""
        self._terminal = terminal
        self.is_following = False
        """Whether a run without an end is started again."""

    def follow(self, options: RunOptions, *, back: bool = False) -> asyncio.Task[list[str]]:
        """Start a run that lasts until :meth:`stop`."""
        self.is_following = True
        return asyncio.create_task(self.run(options, back=back))

    def stop(self) -> None:
        """As Ctrl-C does."""
        self.is_following = False
        if self.worker is not None:
            self.worker.stop()

    async def run(self, options: RunOptions, *, back: bool = False) -> list[str]:
        """Returns the errors of the last attempt. Raises CopyError."""

        async def run(old: CopyClient, new: CopyClient) -> list[str]:
            if not (options.once or self.is_following):
                return []
            source, target = (new, old) if back else (old, new)
            worker = self.worker = Worker(source, target, options, "worker")
            try:
                await worker.run()
            except CopyError as error:
                if "has taken over" in str(error):
                    raise RepeatError(error) from None
                raise
            if again := [message for message in worker.missing() if "run it again" in message]:
                raise RepeatError(again[0])
            return worker.missing()

        title = f"move run{' --once' if options.once else ''}{', back' if back else ''}"
        return await self._terminal.run(title, run, 1200)
