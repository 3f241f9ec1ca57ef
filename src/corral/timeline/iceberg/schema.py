"""The columns of a datasource as an Iceberg schema, and its units of time as partition specs."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Any, Final

import duckdb
from pyiceberg import transforms, types
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema

from corral.timeline.columns import stored_types, text
from corral.timeline.iceberg.reading import file_type

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from pyiceberg.table.metadata import TableMetadata

    from corral.timeline.columns import Column

TIME_ID: Final = 1
"""The field id of ``__time``."""
_PRIMITIVES: Final = {
    "timestamp": types.TimestampType(),
    "varchar": types.StringType(),
    "integer": types.IntegerType(),
    "bigint": types.LongType(),
    "float": types.FloatType(),
    "double": types.DoubleType(),
}
_DAY, _MONTH, _YEAR = transforms.DayTransform(), transforms.MonthTransform(), transforms.YearTransform()
_TRANSFORMS: Final = {"hour": _DAY, "day": _DAY, "month": _MONTH, "quarter": _YEAR, "year": _YEAR}
"""A file must lie in one partition. A week can lie in two years, so its files are not partitioned."""


def file_types(columns: Sequence[Column]) -> dict[str, str]:
    """The name and the type in DuckDB of each column in the data files."""
    return {name: file_type(kind) for name, kind in stored_types(columns).items()}


def evolve(schema: Schema, old: Sequence[Column], new: Sequence[Column], last_id: int) -> Schema:
    """The schema for other columns. Iceberg cannot turn a long into a string, so a widened column is a new field."""
    ids = count(last_id + 1)
    known = {field.name: field for field in schema.fields}
    old_types = file_types(old)
    return Schema(
        *(
            known[name] if old_types.get(name) == kind else _field(name, duckdb.sqltype(kind), ids)
            for name, kind in file_types(new).items()
        )
    )


def _field(name: str, kind: Any, ids: Iterator[int]) -> types.NestedField:
    return types.NestedField(next(ids), name, _type(kind, ids), required=False)


def _type(kind: Any, ids: Iterator[int]) -> Any:
    if kind.id == "struct":
        return types.StructType(*(_field(name, child, ids) for name, child in kind.children))
    if kind.id == "list":
        return types.ListType(next(ids), _type(kind.children[0][1], ids), element_required=False)
    return _PRIMITIVES[kind.id]


def field_ids_option(schema: Schema) -> str:
    """The option of COPY that writes the field ids."""
    return f"FIELD_IDS {{{', '.join(map(_field_ids, schema.fields))}}}"


def _field_ids(field: types.NestedField) -> str:
    kind = field.field_type
    children = [kind.element_field] if isinstance(kind, types.ListType) else getattr(kind, "fields", ())
    return f"{text(field.name)}: {{{', '.join([f'__duckdb_field_id: {field.field_id}', *map(_field_ids, children)])}}}"


def spec_for(metadata: TableMetadata, unit: str) -> PartitionSpec:
    """The partition spec for files of a unit of time. It has a new id if the table has none that fits."""
    wanted = [(TIME_ID, _TRANSFORMS[unit])] if unit in _TRANSFORMS else []
    for spec in metadata.partition_specs:
        if [(field.source_id, field.transform) for field in spec.fields] == wanted:
            return spec
    field_id = max(metadata.last_partition_id or 0, 999) + 1
    fields = [PartitionField(TIME_ID, field_id, transform, f"__time_{transform}") for _, transform in wanted]
    return PartitionSpec(*fields, spec_id=max(metadata.specs()) + 1)
