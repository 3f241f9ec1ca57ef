"""Debezium's MySQL connector in its embedded engine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.support.interop.databases import PASSWORD
from tests.support.interop.peers import PEERS

if TYPE_CHECKING:
    from tests.support.interop.databases import Database

DEBEZIUM_JARS: Final = PEERS / "debezium"


def connector_settings(source: Database, database: str, prefix: str, *, has_schemas: bool) -> list[str]:
    """The arguments of DebeziumRecords.java. Records have the defaults' form, except that DECIMAL values are text."""
    settings = {
        "name": prefix,
        "connector.class": "io.debezium.connector.mysql.MySqlConnector",
        "offset.storage": "org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
        "schema.history.internal": "io.debezium.relational.history.MemorySchemaHistory",
        "database.hostname": source.host,
        "database.port": source.port,
        "database.user": "corral",
        "database.password": PASSWORD,
        "database.server.id": 5400,
        "database.ssl.mode": "disabled",
        "database.allowPublicKeyRetrieval": "true",
        "database.include.list": database,
        "topic.prefix": prefix,
        "include.schema.changes": "false",
        "decimal.handling.mode": "string",
        "converter.schemas.enable": str(has_schemas).lower(),
    }
    return [f"{key}={value}" for key, value in settings.items()]
