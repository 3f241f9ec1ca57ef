"""How a controller without data finds its quorum, and whether it may vote.

It cannot tell a new cluster from a lost disk by itself. After a lost disk its vote could elect a voter that lacks
committed metadata, or begin a second cluster. So it asks the others, and votes only on evidence that the cluster is
new: a majority of the voters has no history, and no controller knows of any.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.node.dialing import Dialer
    from corral.node.member_settings import MemberSettings
    from corral.node.status import MemberStatus
    from corral.system.net.address import Address

log = logging.getLogger(__name__)

_PAUSE_FIRST_S: Final = 0.02
_PAUSE_MAX_S: Final = 0.1
_WARNING_INTERVAL_S: Final = 10.0


class Discovery:
    """See the module."""

    def __init__(self, settings: MemberSettings) -> None:
        self._settings = settings
        self.voters: Mapping[int, Address] = settings.record.voters
        self.knows_history = settings.has_lost_data
        self.has_cluster_acls = False
        """Whether the member will have to catch up with ACLs that decide who may connect."""

    async def run(self, dialer: Dialer) -> None:
        """Return when the member may start: as a founder, or, with :attr:`knows_history`, to follow a leader."""
        settings, loop = self._settings, asyncio.get_running_loop()
        backoff = Backoff(_PAUSE_FIRST_S, _PAUSE_MAX_S)
        warn_at = loop.time() + _WARNING_INTERVAL_S
        while True:
            others = [each for each in (*self.voters.values(), *settings.controllers) if each != settings.own_address]
            obstacle = self.consider(await dialer.statuses(others))
            if obstacle is None:
                return
            if loop.time() >= warn_at:
                log.warning("controller %d has no metadata, and waits: %s", settings.node_id, obstacle)
                warn_at = loop.time() + _WARNING_INTERVAL_S
            await asyncio.sleep(backoff.next())

    def consider(self, statuses: Sequence[MemberStatus]) -> str | None:
        """Take in one round of responses. Returns why the member cannot start yet, or None."""
        me = self._settings.node_id
        statuses = [status for status in statuses if status.node_id != me]
        self.knows_history |= any(status.knows_history for status in statuses)
        self.has_cluster_acls |= any(status.has_cluster_acls for status in statuses)
        led = next((status for status in statuses if status.leader_id not in (None, me)), None)
        if self._settings.record.is_dynamic:
            if led is not None:
                self.voters = led.voters
            elif not self.voters and not self.knows_history:
                self.voters = next((status.voters for status in statuses if status.voters), {})
        if led is not None:
            self.knows_history = True
            return None
        if self.knows_history:
            return "its cluster has run before, and the other voters have no leader. Start a majority of them"
        if not self.voters:
            return (
                "no bootstrap server knows the voters. Start the other controllers; for a new cluster, run"
                " `corral format` with --standalone or --initial-controllers first"
            )
        empty = {me, *(status.node_id for status in statuses if status.voters.keys() == self.voters.keys())}
        if me in self.voters and 2 * len(empty & self.voters.keys()) > len(self.voters):
            return None
        return f"a new cluster needs a majority of the voters {sorted(self.voters)}, and it reaches {sorted(empty)}"
