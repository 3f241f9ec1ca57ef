"""Topics rolled up by time, and queries over them."""

from typing import Final

DEFAULT_FOLDER: Final = "corral-data/timeline"
"""The default folder of datasources."""
