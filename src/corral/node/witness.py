"""A controller that refuses its file, but must not fall silent: empty voters would then begin a second cluster."""

from __future__ import annotations

from corral.node.member import Member


class Witness(Member):
    """Tells other controllers that the cluster has run. It does not open its data."""

    async def start(self) -> None:
        """Raises OSError, ConfigError."""
        self._discovery.knows_history = True
        try:
            await self._listen()
        except BaseException:
            await self.stop()
            raise
