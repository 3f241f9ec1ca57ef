"""The one place that maps the settings of a task to its sink."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.mysql.sinks.database.sink import DatabaseSink
from corral.mysql.sinks.webhook_sink import WebhookSink

if TYPE_CHECKING:
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.base import Sink


def sink_class(settings: TaskSettings) -> type[Sink]:
    """The sink of a task."""
    # Imported here because librdkafka takes long to load.
    if settings.topics is not None and settings.topics.format is not None:
        from corral.mysql.sinks.avro.sink import AvroSink

        return AvroSink
    if settings.topics is not None:
        from corral.mysql.sinks.topic_sink import TopicSink

        return TopicSink
    return DatabaseSink if settings.webhook is None else WebhookSink
