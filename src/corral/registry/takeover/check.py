"""Reads the topic, and runs all checks."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, aclosing
from typing import TYPE_CHECKING

from corral.kafka.admin.offsets import list_offsets
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError, check
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import committed_records, read_chunks
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.registry.formats.parsing import require_libraries
from corral.registry.takeover.cluster import check_cluster
from corral.registry.takeover.content import Content
from corral.registry.takeover.findings import Finding, Kind, Report

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.registry.config import RegistryConfig
    from corral.system.settings.errors import ConfigError

Progress = Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
"""Gets what is being done and the total. Its context gives a function that takes how many more items are done."""


async def check_takeover(config: RegistryConfig, refusals: Sequence[ConfigError], progress: Progress) -> Report:
    """``refusals`` are those of the configuration. Raises ConfigError, and ClientError if the topic cannot be read."""
    require_libraries()
    findings = [Finding(Kind.CONFIGURATION, str(error)) for error in refusals]
    content, name = Content(config.compatibility), f"{config.topic} at {config.kafka.bootstrap_servers}"
    async with KafkaClient(config.kafka, "corral-registry", fail_fast=True) as client:
        try:
            exists = await client.retry(lambda: _exists(client, config.topic))
            findings += await _read(client, config.topic, content, progress) if exists else ()
        except ClientError as error:
            raise ClientError(f"cannot read {name}: {error}") from None
        findings += await check_cluster(client, config) if exists else ()
    catalog = content.catalog
    if not catalog.subjects:
        state = "has no schema that would be served" if exists else "does not exist"
        findings.append(Finding(Kind.TOPIC, f"the topic {name} {state}; is this the right cluster and topic?"))
    with progress("Parsing schemas", len(catalog.schemas)) as advance:
        findings += await content.check(advance)
    return Report(findings, catalog.revision, len(catalog.subjects), sum(map(len, catalog.subjects.values())))


async def _exists(client: KafkaClient, topic: str) -> bool:
    (found,) = (await client.metadata([topic])).topics
    if found.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return False
    check(found.error_code)
    return True


async def _read(client: KafkaClient, topic: str, content: Content, progress: Progress) -> list[Finding]:
    partition, position, findings = TopicPartition(topic, 0), 0, []
    ends, errors = (await list_offsets(client, [partition], LATEST)).split()
    if errors:
        raise errors[partition]
    # An open transaction would hide the records after it, so the reading waits for its end.
    chunks = read_chunks(client, partition, 0, committed_records, ReadOptions(ends), settled=True)
    with progress(f"Reading {topic}", ends[partition]) as advance:
        async with aclosing(chunks):
            async for chunk in chunks:
                if chunk.deleted:
                    problem = f"{topic} begins at offset {chunk.deleted.stop}; schemas before it may be lost"
                    findings.append(Finding(Kind.TOPIC, problem, level="warning"))
                for record in chunk.batches:
                    content.apply(record)
                advance(chunk.position - position)
                position = chunk.position
    return findings
