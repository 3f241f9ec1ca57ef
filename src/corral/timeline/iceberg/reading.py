"""SQL that reads the data files of a table. DuckDB's own Iceberg extension would need a download."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import quote as quote_url

from corral.timeline.columns import quote, text

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from corral.timeline.manifest import Segment, TableSnapshot

REMOTE: Final = "iceberg://tables/"
"""DuckDB reads paths below it through :mod:`corral.timeline.iceberg.remote_files`."""


def file_type(stored_type: str) -> str:
    """The type in DuckDB of a column in a data file. Iceberg has neither JSON nor unsigned numbers."""
    return stored_type.replace("JSON", "VARCHAR").replace("UTINYINT", "INTEGER").replace("UBIGINT", "BIGINT")


def select_table_rows(home: Path, table: TableSnapshot, types: Mapping[str, str], segments: Sequence[Segment]) -> str:
    """A SELECT that finds the columns by their field ids, so that their names in the files do not matter."""
    local = f"{home.resolve()}/"
    paths = [
        str(home / segment.file.removeprefix(local))
        if segment.file.startswith(local)
        else f"{REMOTE}{table.uuid}/{segment.size}/{quote_url(segment.file, safe='')}"
        for segment in segments
    ]
    fields = ", ".join(
        f"{table.field_ids[name]}: {{name: {text(name)}, type: {text(file_type(kind))}, default_value: NULL}}"
        for name, kind in types.items()
    )
    selected = ", ".join(f"CAST({quote(name)} AS {kind}) AS {quote(name)}" for name, kind in types.items())
    return (
        f"SELECT {selected} FROM read_parquet([{', '.join(map(text, paths))}], schema = MAP {{{fields}}}, "
        "hive_partitioning = false)"
    )
