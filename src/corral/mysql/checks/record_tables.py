"""Whether the tables of the target suit a task whose source is topics. Only they tell which columns records have."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from corral.mysql.findings import Finding, some
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import read_schema
from corral.mysql.sinks.topic_clients import topic_name

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from corral.kafka.admin.cluster import TopicState
    from corral.mysql.schema.selection import Selection


def check_record_tables(
    selection: Selection, topics: Mapping[TableName | None, TopicState], target: Any
) -> Iterator[Finding]:
    """``topics`` has those that exist now, by their tables."""
    for pattern in selection.hidden:
        if not any(sign in pattern for sign in "*?[") and not _hides(selection, pattern, target):
            problem = f"hide: {pattern} matches no column that is copied"
            yield Finding(True, problem, "write the table as in the name of its topic, and correct hide or include")
    divided = [selection.target(name) for name, topic in topics.items() if name and len(topic.partitions) > 1]
    if unique := [name for name in divided if (schema := read_schema(target, name)) and len(schema.unique_keys) > 1]:
        problem = f"partitions have no common order, so the task may stop when a unique value moves in {some(unique)}"
        yield Finding(False, problem, "keep only the key of the records unique at the target")


def _hides(selection: Selection, pattern: str, target: Any) -> bool:
    """Whether a pattern without wildcards names a column. Its topic may come later."""
    name = TableName(*pattern.split(".")[:2])
    can_have_topic = selection.has(name) and topic_name("", name) == f".{name}"
    schema = read_schema(target, selection.target(name)) if can_have_topic else None
    sources = {new.lower(): old for old, new in selection.column_names(name).items()}
    columns = [sources.get(column.name.lower(), column.name) for column in (schema.columns if schema else ())]
    return bool(replace(selection, hidden=(pattern,)).hidden_columns(name, columns))
