"""Apache Druid's native queries: JSON objects with a ``queryType``."""

from corral.timeline.native_queries.queries import run
from corral.timeline.native_queries.warnings import find_warnings

__all__ = ["find_warnings", "run"]
