"""What the clients of a task's brokers have in common: settings, names of topics, and a check of the connection."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient

from corral.mysql.checks.findings import Finding

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from corral.mysql.schema.selection import TableName
    from corral.mysql.settings import Topics

__all__ = ["ClientSettings", "check_topics", "topic_name"]

_ILLEGAL: Final = re.compile(r"[^a-zA-Z0-9._-]")
_NAME_MAX: Final = 249
_CHECK_S: Final = 10.0


def topic_name(prefix: str, table: TableName) -> str:
    """The topic of a table. As in Debezium, each character that Kafka does not allow becomes ``_``."""
    return _ILLEGAL.sub("_", f"{prefix}.{table}")[:_NAME_MAX]


class ClientSettings:
    """Settings for librdkafka. It keeps the last error of a connection, because a call only reports its timeout."""

    def __init__(self, topics: Topics) -> None:
        self._error = ""
        self.values: dict[str, Any] = {**topics.properties, "bootstrap.servers": topics.brokers, "error_cb": self._note}

    def _note(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._error = error.str()

    def explain(self, error: KafkaException) -> str:
        """The text of an error, with its likely cause."""
        return f"{error.args[0].str()} ({self._error})" if self._error else str(error.args[0].str())


def check_topics(topics: Topics, tables: Iterable[TableName]) -> Iterator[Finding]:
    """Whether the brokers accept the task, and each table has a topic of its own."""
    by_topic: dict[str, TableName] = {}
    for table in tables:
        topic = topic_name(topics.prefix, table)
        if by_topic.setdefault(topic, table) != table:
            yield Finding(True, f"{by_topic[topic]} and {table} would share the topic {topic}", "rename one of them")
    settings = ClientSettings(topics)
    try:
        admin = AdminClient(settings.values)
    except KafkaException as error:
        yield Finding(True, f"topics.properties: {settings.explain(error)}", "correct this setting of librdkafka")
        return
    try:
        admin.list_topics(timeout=_CHECK_S)
    except KafkaException as error:
        admin.poll(0)
        problem = f"no connection to the brokers {topics.brokers}: {settings.explain(error)}"
        yield Finding(True, problem, "check brokers, and TLS and the login in topics.properties", may_pass=True)
