"""``source.version`` in Corral's records without schemas, as ``0.1.0+corral;ms=created;us=paid,sent``.

It tells a reader that Corral has written the values, and the unit of each DATETIME. Consumers of Debezium's records
accept any text there, while a new field could break them, and a header would slow the producer down.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote

from corral.mysql.binlog.tables import Kind
from corral.mysql.sinks.json_columns import time_unit
from corral.version import __version__

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.binlog.tables import Column

_MARK: Final = "+corral"
MILLIS, MICROS = "ms", "us"


def write_version(columns: Sequence[Column], labels: Sequence[str | None]) -> str:
    """``labels`` has the name of each column in the records; None if it is hidden."""
    fields: dict[str, list[str]] = {}
    for column, label in zip(columns, labels, strict=True):
        if column.kind is Kind.DATETIME and label is not None:
            fields.setdefault(MICROS if time_unit(column).microseconds == 1 else MILLIS, []).append(quote(label))
    return ";".join([__version__ + _MARK, *(f"{unit}={','.join(names)}" for unit, names in fields.items())])


def read_units(version: str) -> dict[str, str] | None:
    """The unit of each DATETIME by its field. None for the version of another producer."""
    first, *parts = version.split(";")
    if not first.endswith(_MARK):
        return None
    pairs = (part.partition("=") for part in parts)
    return {unquote(name): unit for unit, _, names in pairs for name in names.split(",")}
