"""The requests that the health of partitions needs."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from corral.kafka.admin import health
from corral.kafka.admin.cluster import PartitionState
from corral.kafka.admin.replicas import Reassignment
from corral.kafka.client.errors import ClientError
from tests.support.kafka.scripted_replicas import Log, ScriptedReplicas


@pytest.mark.virtual_time
async def test_a_reassignment_needs_no_right_to_describe_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    client, row = ScriptedReplicas([Log([])], None), PartitionState("t", 0, 1, (1, 2), (1,))
    with pytest.raises(ClientError, match="describe the settings of t"):
        await health.partition_health(client, [row], needs_minimums=True)
    moves = {row.topic_partition: Reassignment(row.replicas, adding=(2,), removing=())}
    monkeypatch.setattr(health, "known_reassignments", AsyncMock(return_value=moves))
    (found,) = await health.partition_health(client, [row], needs_minimums=True)
    assert (found.missing, found.is_below_minimum) == ((), False)
