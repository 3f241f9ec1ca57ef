"""Debezium's MySQL connector in its embedded engine."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Final

from tests.support.interop.databases import PASSWORD
from tests.support.interop.java_programs import compiled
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


def avro_command(source: Database, database: str, prefix: str, brokers: str, registry: str) -> list[str]:
    """The command for a connector with Debezium's default values and Confluent's Avro converter.

    Maven Central lacks that converter, so the variable CONFLUENT_CLASS_PATH must lead to it.
    """
    converter = os.environ.get("CONFLUENT_CLASS_PATH") or sys.exit(
        "set CONFLUENT_CLASS_PATH to the jars of Confluent's kafka-connect-avro-converter, such as 'DIRECTORY/lib/*'"
    )
    command = compiled("DebeziumRecords", DEBEZIUM_JARS)
    command[command.index("-cp") + 1] += os.pathsep + converter
    settings = connector_settings(source, database, prefix, has_schemas=False)
    return [*command, *settings, "decimal.handling.mode=precise", f"brokers={brokers}", f"registry={registry}"]
