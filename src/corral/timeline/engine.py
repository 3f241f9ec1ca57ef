"""DuckDB, set up as datasources need it."""

from __future__ import annotations

from pathlib import Path

import duckdb


def connect(
    *, memory: str | None = None, threads: int | None = None, temporary: Path | None = None
) -> duckdb.DuckDBPyConnection:
    """A database in memory that takes all times as UTC.

    ``memory`` limits what it uses, such as ``1GB``; what needs more goes to the folder ``temporary``.
    """
    settings: dict[str, str | bool | int | float | list[str]] = {"preserve_insertion_order": False}
    if memory is not None:
        settings["memory_limit"] = memory
    if threads is not None:
        settings["threads"] = threads
    if temporary is not None:
        settings["temp_directory"] = str(temporary)
    connection = duckdb.connect(":memory:", config=settings)
    connection.execute("SET GLOBAL TimeZone = 'UTC'")  # for the cursors, too
    return connection
