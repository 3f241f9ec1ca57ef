"""Where a task writes to: a database (``database/``), topics (``topic_sink``) or a webhook (``webhook_sink``).

To add a sink:

1. Subclass ``records.RecordSink`` if it takes change records, or else ``base.Sink``.
2. Add its table of ``tasks.toml`` to ``corral.mysql.settings``.
3. Return the class from ``kinds.sink_class``.
"""
