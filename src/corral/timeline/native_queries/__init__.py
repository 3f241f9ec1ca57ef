"""Apache Druid's native queries: JSON objects with a ``queryType``."""

from corral.timeline.native_queries.queries import run

__all__ = ["run"]
