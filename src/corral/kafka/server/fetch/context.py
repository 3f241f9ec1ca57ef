"""The parts of a broker that Fetch requests use."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.quotas.throttling import Throttling
    from corral.kafka.replication.isr_requests import IsrRequests
    from corral.kafka.replication.quotas import ReplicationQuotas
    from corral.kafka.replication.replicas import Replicas
    from corral.kafka.security.authorizer import Authorizer
    from corral.kafka.server.fetch.sessions import FetchSessions
    from corral.kafka.server.metrics.requests import RequestMetrics
    from corral.kafka.server.metrics.traffic import Traffic
    from corral.kafka.tiers.tiers import Tiers
    from corral.system.clock import Clock


@dataclass(frozen=True, slots=True)
class FetchContext:
    """See the module."""

    authorizer: Authorizer | None
    clock: Clock
    fetch_sessions: FetchSessions
    isr_requests: IsrRequests
    loop: asyncio.AbstractEventLoop
    metadata: MetadataCache
    replicas: Replicas
    replication_quotas: ReplicationQuotas
    request_times: RequestMetrics
    throttling: Throttling
    tiers: Tiers | None
    traffic: Traffic
    fetch_max_bytes: int
