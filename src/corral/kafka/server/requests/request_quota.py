"""The quota on the broker's time that a client may use (KIP-124)."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from corral.kafka.quotas.throttling import HANDLING_TIME

if TYPE_CHECKING:
    from corral.kafka.quotas.throttling import Throttling
    from corral.kafka.server.network.connection import Connection


def charge_handling_time(throttling: Throttling, connection: Connection, begun_ns: int) -> None:
    """Count the time since ``begun_ns``, and mute the connection if its client is over the quota."""
    percent_s = (time.perf_counter_ns() - begun_ns) / 1e7
    throttle_ms = throttling.charge(HANDLING_TIME, connection.principal, connection.client_id, percent_s)
    if throttle_ms:
        connection.mute_for(throttle_ms)
