"""Limits for the copying of replicas, so that a reassignment does not slow clients down.

``leader.replication.throttled.replicas`` and its twin for followers name the replicas of a topic that count. Only those
that are not in sync are held back: others would leave the ISR.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.system.metrics.rates import Rate
from corral.system.settings.declarations import admit, setting
from corral.system.settings.values import LONG_MAX, Whole

if TYPE_CHECKING:
    from corral.system.clock import Clock

_RATE: Final = Whole(0, LONG_MAX, decimal_only=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicationQuotaSettings:
    """Each field is named after its key. The rates (bytes in a second) are mostly set while the broker runs."""

    leader_replication_throttled_rate: int = setting("leader.replication.throttled.rate", _RATE, LONG_MAX)
    follower_replication_throttled_rate: int = setting("follower.replication.throttled.rate", _RATE, LONG_MAX)
    replication_quota_window_num: int = setting("replication.quota.window.num", Whole(2, decimal_only=True), 11)
    replication_quota_window_size_seconds: int = setting(
        "replication.quota.window.size.seconds", Whole(1, decimal_only=True), 1
    )

    def __post_init__(self) -> None:
        admit(self)


class ReplicationQuota:
    """What a broker may send to followers, or get from leaders."""

    def __init__(self, windows: int, window_s: int, clock: Clock) -> None:
        self.is_limited = False
        """Without a limit, nothing need be counted."""
        self._limit = LONG_MAX
        self._rate = Rate(windows, window_s * 1000)
        self._clock = clock

    def set_limit(self, limit: int) -> None:
        """Bytes in a second."""
        self._limit = max(limit, 1)
        self.is_limited = limit < LONG_MAX

    def count(self, size: int) -> None:
        """Note that records of a throttled replica were copied."""
        self._rate.add(size, self._limit, self._clock.monotonic_ms())

    def wait_ms(self) -> int:
        """For how long nothing may be copied; 0 if the quota is not used up."""
        return self._rate.wait_ms(self._limit, self._clock.monotonic_ms())


class ReplicationQuotas:
    """The quotas of a broker as a leader and as a follower."""

    def __init__(self, settings: ReplicationQuotaSettings, clock: Clock) -> None:
        windows = settings.replication_quota_window_num, settings.replication_quota_window_size_seconds
        self.leader = ReplicationQuota(*windows, clock)
        self.follower = ReplicationQuota(*windows, clock)
        self.configure(settings)

    def configure(self, settings: ReplicationQuotaSettings) -> None:
        """Use other rates from now on."""
        self.leader.set_limit(settings.leader_replication_throttled_rate)
        self.follower.set_limit(settings.follower_replication_throttled_rate)
