"""Finds what Confluent's registry has encrypted. Corral's can decrypt none of it.

Confluent's stock file turns both kinds on, and few users have either. So the stored data decides whether it starts.
"""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError, check
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import committed_records, read_chunks
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from corral.registry.catalog import Catalog, StoredSchema
    from corral.registry.config import RegistryConfig

_ENCODED_PROPERTY: Final = "__enc__"


def has_encoded_metadata(schema: StoredSchema) -> bool:
    """Whether the sensitive properties of a schema are encrypted with ``metadata.encoder.secret``."""
    match schema.contract:
        case {"metadata": {"properties": dict(properties)}}:
            return _ENCODED_PROPERTY in properties
    return False


async def count_keys(client: KafkaClient, topic: str) -> int:
    """Count the encryption keys in the topic of Confluent's DEK registry, if it exists. Raises ClientError."""

    async def find_partitions() -> list[int]:
        (found,) = (await client.metadata([topic])).topics
        if found.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            check(found.error_code)
        return [row.partition_index for row in found.partitions]

    exists: dict[bytes | None, bool] = {}
    for index in await client.retry(find_partitions):
        chunks = read_chunks(client, TopicPartition(topic, index), 0, committed_records, ReadOptions())
        async with aclosing(chunks):
            async for chunk in chunks:
                exists |= {record.key: record.value is not None for record in chunk.batches}
    return sum(exists.values())


async def refuse_encrypted_data(config: RegistryConfig, catalog: Catalog) -> None:
    """Raise ConfigError if the configuration asks to serve encrypted data, and there is some."""
    remedy = "keep Confluent's registry, or remove the setting if no client needs them"
    if config.encoder_setting and (count := sum(map(has_encoded_metadata, catalog.schemas.values()))):
        raise ConfigError(
            f"{config.encoder_setting} is not supported, and {count} schemas in {config.topic} have encoded properties;"
            f" {remedy}"
        )
    if config.keys_setting:
        name = f"{config.keys_setting} is not supported, and the topic {config.keys_topic}"
        try:
            async with KafkaClient(config.kafka, "corral-registry") as client:
                count = await count_keys(client, config.keys_topic)
        except ClientError as error:
            raise ConfigError(f"{name} may have encryption keys, but cannot be read: {error}; {remedy}") from None
        if count:
            raise ConfigError(f"{name} has {count} encryption keys; {remedy}")
