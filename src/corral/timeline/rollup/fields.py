"""The fields of a batch as a table, and expressions over them.

DuckDB gives a column one type, but a field can be a number in one record and text in the next. So the table has the
text and the kind of each value, and an expression is translated once for each combination of kinds that occurs.

The C extension bypasses much of this module for the records that ``known_fields`` takes.
"""

from __future__ import annotations

from itertools import product
from typing import TYPE_CHECKING, Final, NamedTuple

import duckdb

from corral.timeline.columns import TIME, text
from corral.timeline.expressions.filters import translate_filter
from corral.timeline.expressions.language import translate
from corral.timeline.expressions.scope import Literals, Value, ValueType
from corral.timeline.expressions.values import as_string
from corral.timeline.rollup.kinds import ARRAY_KINDS, KIND_OF_TYPE, Kind, is_array, kind_of, kind_of_text, value_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from corral.timeline.specification.model import Path, Specification, Transform

_IS_OBJECT: Final = (
    "CASE WHEN starts_with(value, '{') THEN true "
    "ELSE starts_with(ltrim(value, chr(32) || chr(9) || chr(10) || chr(13)), '{') END"
)
OBJECT: Final = f"CASE WHEN {_IS_OBJECT} THEN value END"
"""The text of a message if it begins like a JSON object."""
READABLE: Final = f"({_IS_OBJECT} AND json_valid(value))"
"""Whether the text of a message is a JSON object."""
_BOOLEANS: Final = {
    "true": Value("CAST(1 AS BIGINT)", ValueType.LONG, "'true'"),
    "false": Value("CAST(0 AS BIGINT)", ValueType.LONG, "'false'"),
}
_VECTOR: Final = 2048
"""Rows that DuckDB reads at once."""
_DOTS_MAX: Final = 4
"""Each dot doubles the ways to divide a name into keys."""


def in_halves(table: str) -> str:
    """A table of the batch for FROM, so that two threads read it. DuckDB gives 122,880 rows to one thread."""
    halves = (f"FROM {table} WHERE record // {_VECTOR} % 2 = {half}" for half in range(2))
    return f"({' UNION ALL '.join(halves)})"


class Field(NamedTuple):
    """SQL for the text of a value and for its :class:`Kind`."""

    text: str
    kind: str


class _NotedNames(Literals):
    """Notes which fields an expression uses."""

    def __init__(self) -> None:
        super().__init__({})
        self.used: dict[str, None] = {}

    def find(self, name: str) -> Value:
        self.used[name] = None
        return super().find(name)


def _names_in(given: Specification, translator: Callable[[Literals], object]) -> list[str]:
    scope = _NotedNames()
    translator(scope)
    return [name for name in scope.used if name != TIME and not (given.is_short and name in _BOOLEANS)]


def names_in_transforms(given: Specification) -> list[str]:
    """The fields that transforms use. Raises SpecificationError for a mistake in one."""
    return _names_in(given, lambda scope: [translate(each.expression, scope, each.name) for each in given.transforms])


def names_in_filters(given: Specification) -> list[str]:
    """The fields and transforms that filters use. Raises SpecificationError for a mistake in one."""
    filters = {"filter": given.condition} | {f"the filter of {each.name}": each.condition for each in given.measures}
    return _names_in(given, lambda scope: [translate_filter(each, scope, place) for place, each in filters.items()])


def names_read(given: Specification) -> list[str]:
    """The fields that a specification reads from records, without those that it discovers."""
    named = [given.time.field, *(column.name for column in given.dimensions), *names_in_filters(given)]
    for measure in given.measures:
        named += filter(None, [measure.field, None if measure.time == TIME else measure.time])
    computed = {transform.name for transform in given.transforms} - {TIME}
    return list(dict.fromkeys([*(name for name in named if name not in computed), *names_in_transforms(given)]))


def columns_read(given: Specification) -> set[str] | None:
    """The columns of a source table that a specification reads; None if it reads all."""
    return None if given.discovers else {str(path[0]) for name in names_read(given) for path in paths_of(given, name)}


def paths_of(given: Specification, name: str) -> list[Path]:
    """Where a record can have a field. The first path with a value counts."""
    path = given.paths.get(name)
    if not given.is_short:
        if path is None and not given.format.options.get("discovers", True):
            return []
        paths = [path or (name,)]
        if given.format.kind == "protobuf":
            # Druid has the JSON names. The names of the schema are accepted, too.
            paths.append(tuple(_camel_case(step) if isinstance(step, str) else step for step in paths[0]))
        return list(dict.fromkeys(paths))
    steps = [str(step) for step in path] if path else name.split(".")
    # A dot separates keys, or is part of one, as in OpenTelemetry's "service.name".
    dots = len(steps) - 1
    divisions = product("\0.", repeat=dots) if dots <= _DOTS_MAX else ["\0" * dots, "." * dots]
    paths = []
    for separators in divisions:
        keys = "".join(step + separator for step, separator in zip(steps, [*separators, ""], strict=True)).split("\0")
        paths += [(keys[0], *(int(key) if key.isdecimal() else key for key in keys[1:])), tuple(keys)]
    return list(dict.fromkeys(paths))


def _camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)


class FieldTable:
    """The table ``fields``: the columns of ``messages``, ``readable``, and the text and kind of each field."""

    def __init__(
        self,
        given: Specification,
        connection: duckdb.DuckDBPyConnection,
        paths: Mapping[str, Sequence[Path]],
        *,
        typed: Collection[str],
        listed: Collection[str],
        kafka: Collection[str],
    ) -> None:
        """Only the ``typed`` fields get their exact kind, which needs a second parse.

        The ``listed`` ones get it for arrays and objects only. All other values are strings.
        """
        self._given = given
        self._connection = connection
        self._with_kinds = {*typed, *listed}
        self.raw = {
            name: Field(f"f{index}", f"k{index}" if name in self._with_kinds else kind_of_text(f"f{index}"))
            for index, name in enumerate(paths)
        }
        """The fields of the records."""
        self.fields = dict(self.raw)
        """With the transforms, which hide fields of the same name."""
        self.failures: list[tuple[str, str]] = []
        """For each transform, SQL that is true if it failed, and its name."""
        self.time = Value("CAST(NULL AS TIMESTAMP)", ValueType.TIME)
        """What ``__time`` means in expressions."""
        self._kinds: dict[Field, set[Kind]] = {}
        self._extract(paths, typed, kafka)

    def _extract(self, paths: Mapping[str, Sequence[Path]], typed: Collection[str], kafka: Collection[str]) -> None:
        texts: list[str] = []
        types: list[str] = []
        columns = []
        for name, field in self.raw.items():
            sources = []
            for path in paths[name]:
                written = text(_json_path(path))
                if None in path:
                    matches = f"CASE WHEN readable THEN CAST(to_json(json_extract(value, {written})) AS VARCHAR) END"
                    sources.append((matches, "'ARRAY'"))
                    continue
                texts.append(written)
                value = f"text{len(texts)}"
                if name in typed:
                    types.append(written)
                    sources.append((value, f"types[{len(types)}]"))
                else:
                    may_be_nested = f"starts_with({value}, '[') OR starts_with({value}, '{{')"
                    sources.append((value, f"CASE WHEN {may_be_nested} THEN json_type(value, {written}) END"))
            if name in kafka:
                written = text(_json_path((name,)))
                sources.append((f"json_extract_string(kafka, {written})", f"json_type(kafka, {written})"))
            sources = sources or [("CAST(NULL AS VARCHAR)", "''")]
            of_source = " ".join(f"WHEN {value} IS NOT NULL THEN {kind}" for value, kind in sources)
            columns.append(f"coalesce({', '.join(value for value, _ in sources)}) AS {field.text}")
            if name in self._with_kinds:
                columns.append(f"{sources[0][1] if len(sources) == 1 else f'CASE {of_source} END'} AS {field.kind}")
        kinds = [
            f"{field.text}, {kind_of(*field, has_numbers_as_text=self._given.has_numbers_as_text)} AS {field.kind}"
            if name in self._with_kinds
            else field.text
            for name, field in self.raw.items()
        ]
        # The path to the whole record is there so that the list is not empty.
        extracted = f"TRY(json_extract_string(object, [{', '.join(texts) or text('$')}]))"
        json_types = f"TRY(json_type(object, [{', '.join(types)}]))" if types else "NULL"
        # Elements of lists are slow to get, so each is taken once.
        elements = ["texts IS NOT NULL AS readable", *(f"texts[{n}] AS text{n}" for n in range(1, len(texts) + 1))]
        kept = ["record", "message", "weight", "row_key", "readable"]
        self._connection.execute(
            f"CREATE OR REPLACE TEMP TABLE fields AS SELECT {', '.join(kept + kinds)} "
            f"FROM (SELECT {', '.join(kept + columns)} FROM (SELECT *, {', '.join(elements)} "
            f"FROM (SELECT *, {extracted} AS texts, {json_types} AS types "
            f"FROM (SELECT *, {OBJECT} AS object FROM {in_halves('messages')}))))"
        )

    def add_transforms(self, transforms: Sequence[Transform]) -> None:
        """Compute fields. As in Druid, transforms see the fields of the record, and not each other."""
        columns = []
        for transform in transforms:
            name = f"t{len(self.failures)}"

            def computed(scope: Literals, transform: Transform = transform) -> str:
                value = translate(transform.expression, scope, transform.name)
                return f"[{as_string(value)}, '{KIND_OF_TYPE[value.type]}']"

            columns.append(f"{self._for_each_kind(computed, self.raw)} AS {name}")
            kind = f"CASE WHEN {name}[1] IS NULL THEN '{Kind.NULL}' ELSE {name}[2] END"
            self.fields[transform.name] = Field(f"{name}[1]", kind)
            self.failures.append((f"{name} IS NULL", transform.name))
        if columns:
            self._connection.execute(
                f"CREATE OR REPLACE TEMP TABLE fields AS SELECT *, {', '.join(columns)} FROM fields"
            )

    def passes(self, condition: Mapping[str, object]) -> str:
        """SQL for whether a record passes a filter; null if the filter cannot be computed for it."""
        return self._for_each_kind(lambda scope: f"coalesce({translate_filter(condition, scope)}, false)", self.fields)

    def _for_each_kind(self, translator: Callable[[Literals], str], fields: Mapping[str, Field]) -> str:
        """SQL that gives each record the translation for its own kinds. An error, such as an overflow, gives null."""
        names = _names_in(self._given, translator)
        signature = f"concat({', '.join([text(''), *(fields[name].kind for name in names)])})"
        rows = self._connection.execute(f"SELECT DISTINCT {signature} FROM fields").fetchall()
        branches = {}
        for (kinds,) in sorted({*rows, (Kind.NULL * len(names),)}):
            values = {name: value_of(fields[name].text, Kind(kind)) for name, kind in zip(names, kinds, strict=True)}
            scope = Literals({TIME: self.time} | _BOOLEANS | values)
            branches[kinds] = f"TRY({translator(scope)})"
        whens = [f"WHEN '{kinds}' THEN {sql}" for kinds, sql in branches.items() if self._is_valid(kinds, sql)]
        return f"CASE {signature} {' '.join(whens)} END"

    def _is_valid(self, kinds: str, sql: str) -> bool:
        """False if DuckDB has no operation for these kinds, such as a sum of arrays. That must not stop the task."""
        if {*ARRAY_KINDS, Kind.OBJECT}.isdisjoint(kinds):
            return True
        try:
            self._connection.execute(f"SELECT {sql} FROM fields LIMIT 0")
        except (duckdb.BinderException, duckdb.ConversionException):
            return False
        return True

    def kinds(self, fields: Sequence[Field]) -> list[set[Kind]]:
        """The kinds of value that each field has in the batch, without null."""
        unknown = [field for field in fields if field not in self._kinds]
        if unknown:
            signature = f"concat({', '.join(field.kind for field in unknown)})"
            rows = self._connection.execute(f"SELECT DISTINCT {signature} FROM fields WHERE readable").fetchall()
            for index, field in enumerate(unknown):
                self._kinds[field] = set(map(Kind, {kinds[index] for (kinds,) in rows})) - {Kind.NULL}
        return [self._kinds[field] for field in fields]

    def has_arrays(self, field: Field) -> bool:
        """Whether a record of the batch has an array in a field."""
        return not self.kinds([field])[0].isdisjoint(ARRAY_KINDS)

    def is_multi_value(self, field: Field) -> bool:
        """Whether a record of the batch has values in a field that are stored as a JSON array."""
        if not self.has_arrays(field):
            return False
        is_list = f"TRY(json_array_length({field.text})) > 1"
        if self._given.keeps_records:
            # Every array stays one. An array with objects or arrays is a single JSON text.
            is_flat = f"NOT list_has_any(json_type({field.text}, '$[*]'), ['OBJECT', 'ARRAY'])"
            is_list = f"TRY({field.text} <> '[]' AND {is_flat})"
        return self.has_any([f"CASE WHEN {is_array(field.kind)} THEN {is_list} END"])[0]

    def has_any(self, conditions: Sequence[str]) -> list[bool]:
        """For each condition, whether a record of the batch meets it."""
        if not conditions:
            return []
        selected = ", ".join(f"bool_or({condition})" for condition in conditions)
        return list(map(bool, self._connection.execute(f"SELECT {selected} FROM fields").fetchall()[0]))


def _json_path(path: Path) -> str:
    """A path as DuckDB writes it."""
    steps = []
    for step in path:
        if step is None:
            steps.append("[*]")
        elif isinstance(step, int):
            steps.append(f"[{step}]" if step >= 0 else f"[#{step}]")
        else:
            escaped = step.replace("\\", "\\\\").replace('"', '\\"')
            steps.append(f'."{escaped}"')
    return "$" + "".join(steps)
