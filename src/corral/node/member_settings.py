"""What a controller's member is started with. It is sent to the member's process, so it imports little."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from corral.kafka.server.config import BrokerConfig
    from corral.node.record import QuorumRecord
    from corral.system.net.address import Address


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings:
    """See the module."""

    node_id: int
    cluster_id: str | None
    """None until the member reads it from its tree."""
    directory: Path
    record: QuorumRecord
    first_znodes: Mapping[str, str] = field(repr=False)
    """The users and ACLs that admit connections until the cluster has its metadata."""
    listener_name: str
    """Of the first controller listener, which has the voters' addresses."""
    own_address: Address
    listens_at: tuple[Address, ...]
    controllers: tuple[Address, ...]
    """Where a member without data looks for its quorum."""
    has_lost_data: bool
    """Whether the node's partitions prove that its cluster has run."""
    has_kraft_metadata: bool = False
    """Whether the node has a copy of Apache's metadata that is not imported yet."""
    fetch_timeout_ms: int
    secured: BrokerConfig | None = field(repr=False)
    """The node's configuration if there is TLS, SASL or an authorizer to apply."""
