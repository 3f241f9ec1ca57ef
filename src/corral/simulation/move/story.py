"""What a simulated move and a simulated backup have in common: applications, groups, and the check of a copy."""

from __future__ import annotations

import itertools
import math
from abc import ABC, abstractmethod
from functools import partial
from typing import TYPE_CHECKING

from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import UnavailableError
from corral.kafka.client.properties import ClientProperties
from corral.simulation.move.applications import COMPACTED, EXPIRING, ORDERS, REPLACED, SETTINGS, Applications, Consumer
from corral.simulation.move.invariants import Invariant, check_faithful, find_lacking, named_offsets, number_of, require
from corral.simulation.move.terminal import Terminal

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record
    from corral.simulation.move.clusters import Clusters


class Story(ABC):
    """An operator's work, from the first record to the last check."""

    def __init__(self, world: Clusters) -> None:
        self.world = world
        self.scenario = world.scenario
        self.rng = world.rng("story")
        self.topics = [ORDERS, *self.scenario.topics]
        self.terminal, self.other_terminal = Terminal(world, "terminal-1"), Terminal(world, "terminal-2")
        numbers, tell = itertools.count(), partial(world.trace.tell, "users")
        clients = (
            KafkaClient(ClientProperties(bootstrap_servers=address), retry_s=math.inf, rng=world.rng(address))
            for address in world.addresses
        )
        self.old, self.new = (Applications(client, world.replicas, self.rng, numbers, tell) for client in clients)
        self.consumers = [
            Consumer("java", reads_committed=False, cluster=self.old),
            Consumer("librdkafka", reads_committed=True, cluster=self.old),
        ]

    @abstractmethod
    async def play(self) -> None:
        """Raises ViolationError."""

    async def fill(self) -> None:
        """Give the old cluster its topics, records and groups."""
        for topic in self.topics:
            await self.old.create(topic)
        for _ in range(3):
            await self.old.work()
        await self.old.end_transaction()
        for consumer in self.consumers:
            await consumer.commit(0)
            await consumer.consume(self.rng.randint(1, 12))

    async def disturb(self, *, has_begun: bool) -> None:
        """Records that are deleted before a tool has begun are no loss, so the model could not demand them."""
        for topic in self.topics:
            if (has_begun or topic == REPLACED) and self.rng.random() < (0.15 if topic in (ORDERS, REPLACED) else 0.5):
                await self.old.disturb(topic)

    async def check_copy(
        self, partition: TopicPartition, required: Sequence[Record], messages: Sequence[str], *, committed: bool = True
    ) -> list[Record]:
        """Compare a partition of the new cluster with the model, given what the tool has said. Returns its records."""
        topic, log = partition.topic, self.old.logs[partition]
        is_replaced = topic == REPLACED and bool(self.old.former_logs)
        copy = [] if not await self.new.has(partition) else await self.new.read(partition, committed=committed)
        if is_replaced and copy:
            log = next((each for each in self.old.former_logs if number_of(copy[0]) in map(number_of, each)), log)
        check_faithful(partition, log, copy)
        if is_replaced and any(message.startswith(topic) for message in messages):
            self.world.trace.counts["replaced topic named"] += 1
            return copy
        lacking = find_lacking(required, copy, is_compacted=topic == COMPACTED)
        if topic == EXPIRING and (await self.new.offsets(partition)).first:
            lacking = [record for record in lacking if copy and number_of(record) > number_of(copy[0])]
        named = named_offsets(partition, messages)
        silent = [record.offset for record in lacking if record.offset not in named]
        require(not silent, Invariant.ACCOUNTED, f"{partition} lacks the offsets {silent}; the tool said {messages}")
        if deleted := named_offsets(partition, [message for message in messages if "deleted" in message]):
            self.world.trace.counts["loss named"] += 1
            require(max(deleted) < (await self.old.offsets(partition)).first, Invariant.NO_FALSE_ALARM, str(messages))
        if not is_replaced:
            await self.check_settings(topic, None, SETTINGS[topic])
        return copy

    async def check_settings(
        self, topic: str, original: Mapping[str, str | None] | None, keys: Collection[str]
    ) -> None:
        """Compare a copy's settings with the ``original`` ones, or else with those that the old cluster has now."""

        async def compare() -> None:
            ours, theirs = original or await self.old.settings(topic), await self.new.settings(topic)
            for key in (*keys, "retention.ms"):
                if ours[key] != theirs[key]:
                    raise UnavailableError(f"{topic} has {key}={theirs[key]}, not {ours[key]}")

        try:
            # A broker may learn of the last change late.
            await self.new.client.retry(compare, 10)
        except UnavailableError as error:
            require(None, Invariant.FAITHFUL, str(error))
