"""Whether a broker that comes back with an empty disk may join a cluster with Apache's brokers, or older ones.

Their controllers do not compare logs. If this broker was the last replica in sync, they would let it lead with nothing,
and the other replicas would delete what they have. So the broker waits until another replica leads.

While it waits, it says so in a znode of its own. If all replicas of a partition have lost their records, there is
nothing to wait for.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.client import ConnectionLoss, NodeExistsError, NoNodeError, SessionExpired
from corral.kafka.metadata.znodes import (
    BROKERS,
    NO_GENERATION,
    TOPICS,
    PartitionState,
    Registration,
    TopicAssignment,
    ZnodeDataError,
    broker_path,
    state_path,
    topic_path,
)
from corral.system.polling import loop_backoff

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from corral.client import Client

log = logging.getLogger(__name__)

_WAITING: Final = "/corral_empty_brokers"
_RETRY_S: Final = 1.0
_NAMES_SHOWN: Final = 5


async def wait_for_other_leaders(
    zookeeper: Client,
    broker_id: int,
    directories: Sequence[Path],
    allows_unclean: Callable[[str], bool],
    session_timeout_s: float,
) -> None:
    """Return when no partition would lose its records by the start of this broker, whose disk is new.

    ``allows_unclean`` says for a topic whether a replica that is not in sync may lead.
    """
    shown: list[str] = []
    pointless_s = pause_s = 0.0
    backoff = loop_backoff(_RETRY_S)
    try:
        while found := await _only_in_sync_here(zookeeper, broker_id, directories, allows_unclean):
            with suppress(NodeExistsError, ConnectionLoss, SessionExpired):
                await zookeeper.create(f"{_WAITING}/{broker_id}", ephemeral=True, parents=True)
            names = list(found)
            if names != shown:
                text = ", ".join(names[:_NAMES_SHOWN]) + (" and others" if len(names) > _NAMES_SHOWN else "")
                log.error(
                    "This broker has no records, but the cluster takes it for the only one that has all of %s. If it "
                    "led, the other replicas would delete theirs, so it waits. Is its disk mounted? Else start the "
                    "other brokers, and let them lead with what they have:"
                    " `corral topic elect --unclean -b HOST:PORT`. "
                    "If those are lost, too, start this one with unclean.leader.election.enable=true",
                    text,
                )
                shown = names
            # The znode of a broker that was killed, and now has its disk again, stays as long as its session.
            pointless_s = pointless_s + pause_s if await _have_all_lost(zookeeper, found) else 0.0
            if pointless_s > session_timeout_s:
                log.error(
                    "All replicas of these partitions have lost their records, so this broker starts without them"
                )
                return
            pause_s = backoff.next()
            await asyncio.sleep(pause_s)
    finally:
        if shown:
            with suppress(NoNodeError, ConnectionLoss, SessionExpired):
                await zookeeper.delete(f"{_WAITING}/{broker_id}")


async def _have_all_lost(zookeeper: Client, found: Mapping[str, Sequence[int]]) -> bool:
    """Whether all replicas of some partitions wait for others."""
    try:
        waiting = {int(each) for each in await zookeeper.get_children(_WAITING)}
    except NoNodeError:
        return False
    return all(waiting.issuperset(replicas) for replicas in found.values())


async def _lacks_generation(zookeeper: Client, broker_id: int) -> bool:
    try:
        registration = Registration.decode(broker_id, (await zookeeper.get(broker_path(broker_id))).data)
    except (NoNodeError, ZnodeDataError):
        return False
    return registration.generation.number == NO_GENERATION


async def _only_in_sync_here(
    zookeeper: Client, broker_id: int, directories: Sequence[Path], allows_unclean: Callable[[str], bool]
) -> dict[str, Sequence[int]]:
    """The partitions with other replicas, none of which may lead instead of this broker, and without a log here.

    Each comes with the ids of its replicas.
    """
    try:
        topics = await zookeeper.get_children(TOPICS)
        running = {int(each) for each in await zookeeper.get_children(BROKERS)}
    except NoNodeError:
        # The first broker of a cluster.
        return {}
    found: dict[str, Sequence[int]] = {}
    if not any([await _lacks_generation(zookeeper, other) for other in sorted(running - {broker_id})]):
        return found
    for topic in sorted(topics):
        try:
            assignment = TopicAssignment.decode(topic, (await zookeeper.get(topic_path(topic))).data)
            for index, partition in assignment.partitions.items():
                if broker_id not in partition.replicas or len(partition.replicas) == 1 or allows_unclean(topic):
                    continue
                if any((directory / f"{topic}-{index}").exists() for directory in directories):
                    continue
                path = state_path(topic, index)
                isr = PartitionState.decode(path, (await zookeeper.get(path)).data).isr
                if broker_id in isr and not any(each in running for each in isr if each != broker_id):
                    found[f"{topic}-{index}"] = partition.replicas
        except (NoNodeError, ZnodeDataError):
            # Being created or deleted.
            continue
    return found
