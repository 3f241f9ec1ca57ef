"""Checks that the schema ids in the compared records mean the same in the consumers' registry."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.copying.client import run_with
from corral.kafka.copying.errors import CopyError, PartitionError
from corral.kafka.copying.inventory import read_cluster
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.verify.consuming import PlainConsumer
from corral.registry.copying.checking import Findings, SchemaCheck
from corral.registry.copying.known import Schemas
from corral.registry.copying.meaning import find_collision
from corral.registry.copying.remote import RemoteSchemas
from corral.schemas.kinds import SchemaError

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.registry.copying.checking import RegistryOptions


class SchemaComparison:
    """Give the source's records to :attr:`sightings`, then call :meth:`finish`.

    Methods raise ClientError, CopyError, KafkaException.
    """

    def __init__(self, ours: Schemas, theirs: Schemas, options: RegistryOptions, warnings: Sequence[str] = ()) -> None:
        """``ours`` and ``theirs`` are from the registry's topic at the source and at the target."""
        self._options = options
        self._warnings = warnings
        self._ours, self._theirs = ours, theirs
        self._check = SchemaCheck(
            RemoteSchemas(options.source_url) if options.source_url else self._ours,
            RemoteSchemas(options.target_url) if options.target_url else self._theirs,
        )
        self.sightings = self._check.sightings()

    @classmethod
    def read(cls, source: CopyClient, target: CopyClient, options: RegistryOptions) -> SchemaComparison:
        """Read the registries of both clusters."""
        warnings: list[str] = []
        return cls(_read(source, options.topic, warnings), _read(target, options.topic, warnings), options, warnings)

    def finish(self, topics: Container[str]) -> Findings:
        """The result for the records so far, and for the registry's own topic if it is among these."""
        name = self._options.topic
        try:
            findings = self._check.judge(self.sightings)
            if name in topics and (collision := find_collision(self._ours, self._theirs)):
                findings.errors[name] = f"the registry at the target does not serve the source's schemas: {collision}"
        except SchemaError as error:
            raise CopyError(f"cannot compare the schemas: {error}") from None
        findings.warnings += self._warnings
        return findings


def _read(cluster: CopyClient, topic: str, warnings: list[str]) -> Schemas:
    partition = TopicPartition(topic, 0)
    schemas = Schemas(f"{partition.topic} at {cluster.address}")
    if partition.topic in run_with(read_cluster(cluster), cluster).topics:
        with PlainConsumer(cluster, 0) as consumer:
            run_with(consumer.list_offsets([partition]), cluster)
            try:
                for message in consumer.messages(partition, consumer.offsets(partition)[0], is_compacted=True):
                    schemas.apply(message.key(), message.value())
            except PartitionError as error:
                schemas.clear()
                warnings.append(f"the schemas in {schemas.place} are not known: {error.reason}")
    return schemas
