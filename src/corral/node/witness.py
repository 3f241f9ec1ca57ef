"""A controller that refuses its file, but must not fall silent: empty voters would then begin a second cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.node.member import Member
from corral.node.startup import stored_epoch

if TYPE_CHECKING:
    from corral.node.status import MemberStatus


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

    def status(self) -> MemberStatus:
        """With an epoch, so that empty voters report the other list, and not a loss of the metadata."""
        return super().status()._replace(epoch=stored_epoch(self._settings.directory) or 0)
