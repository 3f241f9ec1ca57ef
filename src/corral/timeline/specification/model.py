"""What a task does, whichever way it was written down."""

from __future__ import annotations

import enum
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from corral.timeline.columns import TIME, Column, ColumnType, Merge
from corral.timeline.expressions.granularity import Granularity
from corral.timeline.expressions.periods import Period

Path = tuple[str | int | None, ...]
"""The way to a field within a record: names of objects' fields, and positions in lists (None: all)."""


class Function(enum.StrEnum):
    """What a measure computes."""

    COUNT = "count"
    SUM = "sum"
    MIN = "min"
    MAX = "max"
    FIRST = "first"
    LAST = "last"
    DISTINCT = "distinct"
    QUANTILES = "quantiles"


class Ordering(enum.StrEnum):
    """How the values of a multi-value dimension are stored: Druid's ``multiValueHandling``."""

    SORTED_ARRAY = "sorted_array"
    SORTED_SET = "sorted_set"
    ARRAY = "array"


_MERGES: Final = {
    Function.COUNT: Merge.SUM,
    Function.SUM: Merge.SUM,
    Function.MIN: Merge.MIN,
    Function.MAX: Merge.MAX,
    Function.FIRST: Merge.FIRST,
    Function.LAST: Merge.LAST,
    Function.DISTINCT: Merge.STATE,
    Function.QUANTILES: Merge.STATE,
}


class Measure(NamedTuple):
    """A column that is computed from all records of a row."""

    name: str
    function: Function
    field: str | None = None
    """None for a count."""
    type: ColumnType = ColumnType.LONG
    condition: Mapping[str, Any] | None = None
    """One of Druid's filters: only records that pass it count."""
    time: str = TIME
    """The field by which a first or last value is found."""

    @property
    def column(self) -> Column:
        return Column(self.name, self.type, _MERGES[self.function])


class Transform(NamedTuple):
    """A field that is computed with an expression in Druid's language."""

    name: str
    expression: str


class TimeField(NamedTuple):
    """Where a record says when it happened."""

    field: str
    format: str = "guess"
    """One of Druid's formats, a pattern of Joda's, or ``guess``, which reads what is usual."""
    zone: str | None = None
    """For times without an offset; None for UTC."""
    missing: str | None = None
    """The time of records without one."""


class Format(NamedTuple):
    """How the bytes of a message become fields: a kind such as ``json``, and what it needs to know."""

    kind: str
    options: Mapping[str, Any] = {}


@dataclass(frozen=True)
class Envelope:
    """The names of the fields that Kafka adds to each record."""

    timestamp: str = "kafka.timestamp"
    topic: str = "kafka.topic"
    partition: str = "kafka.partition"
    offset: str = "kafka.offset"
    key: str = "kafka.key"
    headers: str = "kafka.header."
    """What the names of headers begin with."""
    key_format: Format | None = None
    encoding: str = "UTF-8"
    """Of headers."""
    is_discovered: bool = False
    """Whether time, topic and key become dimensions if all fields do."""

    def has(self, name: str) -> bool:
        """Whether a field can come from Kafka."""
        return name in (self.timestamp, self.topic, self.partition, self.offset, self.key) or name.startswith(
            self.headers
        )


@dataclass(frozen=True)
class Specification:
    """A task: which records it reads, and what becomes of them."""

    name: str
    """Of the datasource."""
    topics: tuple[str, ...]
    pattern: str | None
    """A regular expression for whole names of topics, instead of ``topics``."""
    client: Mapping[str, str]
    """How to reach the cluster, in the names of Kafka's clients."""
    format: Format
    time: TimeField
    dimensions: tuple[Column, ...]
    measures: tuple[Measure, ...]
    step: Granularity
    """All records of one step of time with equal dimensions become one row."""
    sketch_step: Granularity | None = None
    """A longer step for distinct counts and quantiles, which need much more space than sums."""
    paths: Mapping[str, Path] = field(default_factory=dict)
    """The fields that are not found under their name in the record itself."""
    envelope: Envelope | None = None
    transforms: tuple[Transform, ...] = ()
    condition: Mapping[str, Any] | None = None
    discovers: bool = False
    """Every other field becomes a dimension, too."""
    types_discovered: bool = False
    """Dimensions that were found are numbers if all their values are."""
    excluded: frozenset[str] = frozenset()
    """Fields that do not become dimensions by themselves."""
    is_rolled_up: bool = True
    unit: str = "day"
    """How much time a file covers."""
    retention: Period | None = None
    late: Period | None = None
    """Records that are older than this when they are read are thrown away."""
    early: Period | None = None
    """Records that are further in the future than this are thrown away."""
    earliest_ms: int | None = None
    """Records from before this moment are thrown away."""
    from_start: bool = True
    """Where to begin in a topic that has not been read before."""
    resets: bool = False
    """Go on from the first record if a topic was created again, or ends before the next record."""
    allows_gaps: bool = True
    """Go on if a topic has deleted records that were not read."""
    errors_max: int | None = None
    """After more records that cannot be read the task ends."""
    errors_kept: int = 1000
    is_short: bool = False
    """Written in Corral's short form: names can have dots, and ``true`` and ``false`` are values."""
    has_numbers_as_text: bool = False
    """Text that is a number counts as one in expressions: the format has no numbers, or no decimal ones."""
    reads_changes: bool = False
    """Records are changes of a table's rows. Updates and deletes are retracted."""
    orderings: Mapping[str, Ordering] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    """What was written down and has no effect."""
    given: Mapping[str, Any] = field(default_factory=dict)
    """As it was written, without passwords."""

    # Bypassed by C
    def columns(self) -> tuple[Column, ...]:
        """The columns of the datasource, except for dimensions that are not known yet."""
        return (Column(TIME, ColumnType.TIME), *self.dimensions, *(measure.column for measure in self.measures))

    # Bypassed by C
    @property
    def keeps_records(self) -> bool:
        """Whether a row has the values of its record as they are. Druid's specification follows Druid instead."""
        return self.is_short and not self.is_rolled_up

    def continuing(self, stored: Collection[Column]) -> Specification:
        """For an existing datasource. Earlier versions added ``count`` without roll-up, too, and queries sum it."""
        count = Measure("count", Function.COUNT)
        if self.keeps_records and "measures" not in self.given and count.column in stored:
            return replace(self, measures=(count,))
        return self

    def has_topic(self, name: str) -> bool:
        return name in self.topics if self.pattern is None else re.fullmatch(self.pattern, name) is not None

    def retained_from(self, now_ms: int) -> int | None:
        """Files that end after this time are kept. A row has the time at which its step begins, not its records'."""
        if self.retention is None:
            return None
        limit_ms = self.retention.after(now_ms, times=-1)
        for step in (self.step, self.sketch_step):
            if step is not None and step.period is not None:
                limit_ms = step.start(limit_ms)
        return limit_ms
