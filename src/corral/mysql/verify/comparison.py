"""Whether two databases have the same rows, while they change."""

from __future__ import annotations

import json
import logging
import math
from contextlib import closing
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import pymysql
from pymysql.constants import ER

from corral.mysql.binlog.json_documents import TypedJson
from corral.mysql.binlog.tables import Kind
from corral.mysql.errors import ReplicationError
from corral.mysql.findings import Difference
from corral.mysql.schema.selection import Selection
from corral.mysql.schema.statement_tokens import with_other_names
from corral.mysql.servers import quoted
from corral.mysql.sinks.database.checkpoints import has_other_writers, read_marks, read_table_states
from corral.mysql.sinks.database.ownership import INHERITED, REFILLED, REPLACED
from corral.mysql.source.database import Source
from corral.mysql.source.json_types import JsonTypes, can_list_types
from corral.mysql.source.privileges import check_readable, check_visibility, is_denied
from corral.mysql.source.snapshot import Phase
from corral.mysql.source.sorting import with_room_to_sort
from corral.mysql.verify.indexes import compare_indexes
from corral.mysql.verify.wider_types import find_normalizers, normalized
from corral.system.backoff import Backoff
from corral.system.clock import REAL_CLOCK, Clock

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

    from corral.mysql.findings import Finding
    from corral.mysql.schema.selection import TableName
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.database.marks import Mark
    from corral.mysql.verify.wider_types import Normalizers

_ROWS: Final = 5000
"""Rows that are compared at once by their checksum."""
_SHOWN: Final = 1000
"""Differences of a table that are looked at, at most."""
_READINGS: Final = 8
"""In an audit, a row differs if the source has one value in this many readings, and the target never has it."""
_EXACT: Final = {
    # A text that is longer than max_allowed_packet would become NULL.
    **dict.fromkeys((Kind.STRING, Kind.JSON), "SHA2({}, 256)"),
    **dict.fromkeys((Kind.GEOMETRY, Kind.VECTOR), "SHA2(CAST({} AS BINARY), 256)"),
    **dict.fromkeys((Kind.BITS, Kind.ENUM, Kind.SET), "CAST({} AS UNSIGNED)"),
    Kind.FLOAT: "{} * 1e0",
}
"""Expressions whose text tells all values of a kind apart. Alone, a FLOAT comes with six digits."""
_WITHOUT_SIGNED_ZERO: Final = _EXACT | dict.fromkeys((Kind.FLOAT, Kind.DOUBLE), "{} + 0e0")

log = logging.getLogger("corral.replicator")


@dataclass(slots=True)
class TableResult:
    """A table of the source and its copy."""

    name: TableName
    rows: int = 0
    missing: list[str] = field(default_factory=list)
    """Conditions for rows that the target lacks."""
    added: list[str] = field(default_factory=list)
    """... that only the target has."""
    changed: list[str] = field(default_factory=list)
    """... that have other values there."""
    has_more: bool = False
    """Whether there were so many differences that the rest was not compared."""
    problem: str | None = None
    """What is wrong with the table as a whole."""
    is_undecided: bool = False
    """Whether the problem is that the rows could not be compared."""
    indexes: list[Finding] = field(default_factory=list)
    """The indexes that only one side has."""

    @property
    def is_same(self) -> bool:
        """Whether no row and no column differs."""
        return not (self.missing or self.added or self.changed or self.problem)


def compare(
    settings: TaskSettings, patience_s: float, report: Callable[[TableName, int], None], clock: Clock = REAL_CLOCK
) -> Iterator[TableResult]:
    """Compare all tables of a task.

    Args:
        settings: the task.
        patience_s: a row that differs is looked at again for this time, because its change may be on the way.
        report: is called with the number of rows of a table that have been compared.
    """
    source, target = Source(settings.source, clock), Source(settings.target, clock)
    try:
        names = source.tables(settings.selection)
        if not names and not any(map(settings.selection.has_whole_database, source.databases(settings.selection))):
            raise ReplicationError(
                f"nothing was compared: no table of the source matches {', '.join(settings.selection.include)}"
            )
        for pattern in source.find_unmatched(settings.selection, names):
            log.warning("%s: nothing is compared for %s: the source shows no such table", settings.name, pattern)
        for finding in check_visibility(source, settings.selection):
            log.warning("%s: %s: %s", settings.name, finding.problem, finding.remedy)
        for name in names:
            result = _Comparison(source, target, settings, name, report).run(patience_s)
            result.indexes = [] if result.problem else _compare_indexes(source, target, settings, name, patience_s)
            yield result
        backoff = _polling(clock, patience_s)
        # A DROP TABLE may be on the way.
        while (left := list(_without_source(source, target, settings))) and not backoff.expired:
            clock.sleep(backoff.next())
        yield from left
    finally:
        source.close()
        target.close()


def compare_again(
    settings: TaskSettings, names: Iterable[TableName], patience_s: float, clock: Clock = REAL_CLOCK
) -> Iterator[TableResult]:
    """Compare repaired tables, and those that share their copies.

    The target may compute or round a value, or take two keys of the source for the same.
    """
    with closing(Source(settings.source, clock)) as source, closing(Source(settings.target, clock)) as target:
        affected = [each for name in names for each in (name, *source.sharing(settings.selection, name))]
        for name in dict.fromkeys(affected):
            yield _Comparison(source, target, settings, name, lambda *_: None).run(patience_s)


def audit_table(
    source: Source, target: Source, settings: TaskSettings, name: TableName, catch_up: Callable[[], None]
) -> Difference:
    """How the rows of a copy differ from the source's, for its running task.

    Columns that only the target has, rows of other tasks, and rows that are missing or added on purpose do not count.
    Raises ReplicationError if the rows cannot be compared now.

    Args:
        catch_up: returns when the task has committed all that the source has done up to the call.
    """
    if is_denied(source, name):
        raise ReplicationError(f"{settings.source} lacks the privilege SELECT for it")
    result = _Audit(source, target, settings, name, catch_up).run(0)
    if result.is_same:
        return Difference()
    # DDL that was on the way makes the result void.
    catch_up()
    if result.is_undecided:
        raise ReplicationError(str(result.problem))
    kinds = {"missing": result.missing, "changed": result.changed, "only at the target": result.added}
    text = ", ".join(f"{len(keys)} rows are {kind} ({keys[0]})" for kind, keys in kinds.items() if keys)
    is_older = not (result.problem or result.changed) and _is_older(source, target, settings, name, catch_up)
    return Difference(result.problem or text, is_evidence=bool(result.changed), is_older=is_older)


def _is_older(
    source: Source, target: Source, settings: TaskSettings, name: TableName, catch_up: Callable[[], None]
) -> bool:
    """Whether the last inspection shows that a suspect copy was an archive, or pruned, and nothing else differs."""
    mark = read_marks(target.query, settings.name).get(settings.selection.target(name))
    if mark is None or not (mark.is_suspect and mark.later_rows and mark.doubt in (REPLACED, INHERITED)):
        return False
    try:
        return _ArchiveAudit(source, target, settings, name, catch_up, mark).run(0).is_same
    except pymysql.MySQLError as error:
        # The key of the target may have a column that the source lacks.
        if error.args[0] != ER.BAD_FIELD_ERROR:
            raise
        return False


def _compare_indexes(
    source: Source, target: Source, settings: TaskSettings, name: TableName, patience_s: float
) -> list[Finding]:
    selection, backoff = settings.selection, _polling(source.clock, patience_s)
    found = list(compare_indexes(source, target, selection, name, None))
    while found:
        mark = read_marks(target.query, settings.name).get(selection.target(name))
        is_known = mark is not None and not mark.is_left and not source.sharing(selection, name)
        found = list(compare_indexes(source, target, selection, name, mark if is_known else None))
        # DDL may be on the way.
        if backoff.expired or not any(finding.is_error for finding in found):
            break
        source.clock.sleep(backoff.next())
    return found


def _polling(clock: Clock, timeout_s: float) -> Backoff:
    return Backoff(0.1, 0.5, timeout_s=timeout_s, clock=clock.monotonic_s)


def _without_source(source: Source, target: Source, settings: TaskSettings) -> Iterator[TableResult]:
    """The tables of the task that the source has lost, or hides from the user. Others at the target are people's."""
    selection = settings.selection
    names = set(source.tables(selection))
    for name, state in read_table_states(target.query, settings.name, ER.TABLEACCESS_DENIED_ERROR).items():
        if not selection.has(name) or not names.isdisjoint(selection.sources(selection.target(name))):
            continue
        if state.phase is not Phase.DONE:
            yield from (
                TableResult(name, problem=f"{each.problem}: {each.remedy}") for each in check_readable(source, [name])
            )
        elif target.schema(selection.target(name)) is not None:
            yield TableResult(name, problem=f"the task has copied it, but {settings.source} sees no such table")


def _read_document(text: str | bytes, *, has_types: bool, is_written: bool) -> list[Any]:
    """A JSON value for comparisons. Without the wrappers, null would equal SQL's NULL, and true would equal 1.

    ``is_written``: the text is an application's, whose -0 is the integer 0. MySQL 5.7 shows the DOUBLE -0.0 like that.
    """

    def read_number(digits: str) -> tuple[Decimal, bool, bool]:
        is_negative = digits[0] == "-" and not (is_written and digits == "-0")
        return Decimal(digits), has_types and digits.lstrip("-").isdigit() and digits != "-0", is_negative

    marked = text.marked if isinstance(text, TypedJson) else text
    try:
        return [json.loads(marked, parse_int=read_number, parse_float=read_number)]
    except (ValueError, ArithmeticError, RecursionError):
        # Such a value equals only the same text.
        return [None, marked.encode(errors="surrogateescape") if isinstance(marked, str) else marked]


def _is_negative_zero(value: Any) -> bool:
    return isinstance(value, float) and not value and math.copysign(1, value) < 0


class _NotComparableError(Exception):
    """Equal results would not prove that two tables are the same."""


class _Side:
    """One of the two tables. Conditions always have the column names of the source."""

    def __init__(
        self,
        server: Source,
        schema: TableSchema,
        names: Mapping[str, str],
        documents: set[str],
        converted: set[str],
        selection: Selection | None = None,
        *,
        has_types: bool,
        has_signed_zero: bool,
        normalizers: Normalizers,
    ) -> None:
        """One of the two tables.

        Args:
            server: where it is.
            schema: the columns that are compared.
            names: those of columns that are called differently here, by those of the source.
            documents: the columns that are JSON here or on the other side.
            converted: the columns that have another character set on the other side. They are compared in UTF-8.
            selection: at the source: which rows are copied.
            has_types: whether both sides keep SQL types inside JSON.
            has_signed_zero: whether both sides keep -0 in a FLOAT or a DOUBLE.
            normalizers: for the columns that have a wider type at the target.
        """
        self._normalizers = normalizers
        self._is_source = selection is not None
        self._exact = _EXACT if has_signed_zero else _WITHOUT_SIGNED_ZERO
        self._has_floats = has_signed_zero and any(each.kind in (Kind.FLOAT, Kind.DOUBLE) for each in schema.columns)
        self._server = server
        self._schema = schema
        self._names = names
        self._selection = selection or Selection()
        self._old_names = {new.lower(): old for old, new in names.items()}
        self.reader = server.reader(schema)
        self._documents = documents
        self._types = JsonTypes(server, schema) if has_types else None
        self._converted = {each.name: str(each.charset) for each in schema.columns if each.name in converted}
        in_utf8 = tuple(replace(each, charset="utf8mb4") if each.name in converted else each for each in schema.columns)
        self._keys = server.reader(replace(schema, columns=in_utf8))

    def read(self, condition: str, limit: int | None = None) -> list[tuple[Any, ...]]:
        """Rows with JSON by its value, because MariaDB keeps it as the text that was written."""
        where, types = self._where(condition) + ("" if limit is None else f" LIMIT {limit}"), self._types
        rows = self.reader.read_where(where) if types is None else types.read_where(self.reader, where)
        if self._normalizers:
            rows = [normalized(row, self._normalizers) for row in rows]
        if self._converted:
            rows = list(map(self._in_utf8, rows))
        if self._documents:
            rows = list(map(self._with_documents, rows))
        if self._has_floats:
            # To Python, -0.0 equals 0.0.
            rows = [(*row, [at for at, value in enumerate(row) if _is_negative_zero(value)]) for row in rows]
        return rows

    def read_by_key(self, condition: str, limit: int | None = None) -> dict[str, list[tuple[Any, ...]]]:
        """Rows by the condition for their key. A target with another key can have several rows for one."""
        found: dict[str, list[tuple[Any, ...]]] = {}
        for row in self.read(condition, limit):
            found.setdefault(with_other_names(self._keys.is_row(row), self._old_names), []).append(row)
        return found

    def _with_documents(self, row: tuple[Any, ...]) -> tuple[Any, ...]:
        read = partial(_read_document, has_types=self._types is not None)
        return tuple(
            read(value, is_written=self._is_source and column.kind is not Kind.JSON)
            if value is not None and column.name in self._documents
            else value
            for column, value in zip(self.reader.table.columns, row, strict=True)
        )

    def _in_utf8(self, row: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple(
            self._as_utf8(name, value) if value is not None and name in self._converted else value
            for name, value in self.reader.named(row).items()
        )

    def _as_utf8(self, column: str, value: bytes) -> bytes:
        text = self._server.charsets.decode(value, self._converted[column])
        if text.count("?") > value.count(b"?"):
            raise _NotComparableError(
                f"the column {column} has a character that Unicode lacks, and another character set on the other side"
            )
        return text.encode()

    def _where(self, condition: str) -> str:
        return self._selection.restricted(self._schema.name, with_other_names(condition, self._names))

    def sum(self, condition: str) -> tuple[int, int]:
        """The number of rows, and a checksum that does not depend on their order."""
        columns = []
        for column in self._schema.columns:
            name = quoted(column.name)
            text = self._exact.get(column.kind, "{}").format(name)
            if column.name in self._converted:
                # A character that Unicode lacks becomes a question mark.
                text = f"CONCAT(SHA2(CONVERT({name} USING utf8mb4), 256), CHAR_LENGTH(REPLACE({name}, '?', '')))"
            # Functions give NULL for a result above max_allowed_packet. Then the sums must differ.
            columns.append(f"IFNULL({text}, IF({name} IS NULL, 'NULL', RAND()))")
        columns += [f"IFNULL({each}, 'NULL')" for each in (self._types.expressions if self._types else ())]
        digest = f"CONV(LEFT(SHA2(CONCAT_WS(',', {', '.join(columns)}), 256), 16), 16, 10)"
        rows = self._server.query(
            # Not BIT_XOR: without a key, rows can be there twice.
            f"SELECT COUNT(*), IFNULL(SUM(CAST({digest} AS UNSIGNED)), 0) FROM {quoted(*self._schema.name)}"
            f" WHERE {self._where(condition)}"
        )
        return int(rows[0][0]), int(rows[0][1])


class _Comparison:
    """Compares one table."""

    def __init__(
        self,
        source: Source,
        target: Source,
        settings: TaskSettings,
        name: TableName,
        report: Callable[[TableName, int], None],
    ) -> None:
        self._servers = (source, target)
        self._clock = source.clock
        self._result = TableResult(name)
        self._report = report
        self._selection = settings.selection
        self._sharing: list[_Side] = []
        """The other tables of the source that have rows in the same table of the target."""

    def run(self, patience_s: float) -> TableResult:
        try:
            return self._compare(patience_s)
        except _NotComparableError as error:
            return TableResult(self._result.name, problem=str(error), is_undecided=True)
        except (ValueError, ArithmeticError) as error:
            return TableResult(self._result.name, problem=f"a value cannot be read: {error}", is_undecided=True)

    def _compared_columns(self, copy: TableSchema, wanted: list[str]) -> TableSchema:
        """The copy with the columns that must be those of the source."""
        return copy

    def _compare(self, patience_s: float) -> TableResult:
        result = self._result
        first = self._servers[0].schema(result.name)
        second = self._servers[1].schema(self._selection.target(result.name))
        if first is None or second is None:
            result.problem = "it is not there any more" if first is None else "the target does not have it"
            result.is_undecided = first is None
            return result
        names = self._selection.column_names(result.name)
        wanted = [names.get(column.name.lower(), column.name) for column in first.columns]
        second = self._compared_columns(second, wanted)
        existing = [column.name for column in second.columns]
        if wanted != existing:
            result.problem = f"the columns are {', '.join(wanted)}; at the target {', '.join(existing)}"
            return result
        hidden = self._selection.hidden_columns(result.name, [column.name for column in first.columns])
        # Generated values differ with good reason if they come from hidden ones, or tell when a row was written.
        compares_generated = not hidden and first.row_end is None
        shown = [
            index
            for index, column in enumerate(first.columns)
            if column.name not in hidden
            and (
                compares_generated or not column.is_generated or column.depends_on_time_zone or column.name in first.key
            )
        ]
        # Rows are named by the key of the source. The target may have another one.
        key = first.key if second.key and hidden.isdisjoint(first.key) else ()
        first, second = (
            replace(schema, columns=tuple(replace(schema.columns[index], is_generated=False) for index in shown))
            for schema in (
                replace(first, key=key),
                replace(second, key=tuple(names.get(name.lower(), name) for name in key)),
            )
        )
        for ours, theirs in zip(first.columns, second.columns, strict=True):
            if ours.name in key and theirs.kind is Kind.STRING and ours.kind is not Kind.STRING:
                # MySQL compares text with a number as two DOUBLEs, so a repair would meet other rows.
                raise _NotComparableError(
                    f"its rows cannot be compared, because the key {ours.name} is text at the target"
                )
            if ours.binary_size and theirs.charset:
                # Its bytes would be compared, and equal ones are not its text.
                result.problem = f"the column {ours.name} is text at the target: use BINARY({ours.binary_size})"
                return result
            # Rows are compared by the numbers of their members.
            if {ours.kind, theirs.kind} & {Kind.ENUM, Kind.SET}:
                if ours.kind is not theirs.kind:
                    result.problem = f"the column {ours.name} is {theirs.data_type} at the target, not {ours.data_type}"
                    return result
                members = self._servers[0].members(first.name, ours)
                if members != self._servers[1].members(second.name, theirs)[: len(members)]:
                    result.problem = f"the column {ours.name} has other members at the target"
                    return result
        converted = [
            pair
            for pair in zip(first.columns, second.columns, strict=True)
            if all(each.kind is Kind.STRING and each.charset for each in pair) and pair[0].charset != pair[1].charset
        ]
        documents = [
            pair
            for pair in zip(first.columns, second.columns, strict=True)
            if Kind.JSON in (pair[0].kind, pair[1].kind)
        ]
        at_source, at_target = (
            ({pair[side].name for pair in documents}, {pair[side].name for pair in converted}) for side in (0, 1)
        )
        has_types = bool(documents) and all(ours.kind is theirs.kind for ours, theirs in documents)
        sums_have_types = has_types and all(map(can_list_types, self._servers))
        # MariaDB stores 0 for it.
        has_signed_zero = not any(each.server.is_mariadb for each in self._servers)
        normalizers = find_normalizers(first, second)
        side = partial(_Side, has_types=has_types, has_signed_zero=has_signed_zero, normalizers=normalizers)
        own, *self._sharing = (
            side(self._servers[0], replace(first, name=name), {}, *at_source, self._selection)
            for name in (result.name, *self._servers[0].sharing(self._selection, result.name))
        )
        sides = (own, side(self._servers[1], second, names, *at_target))
        # A row with NULL in its key would be in no range of keys.
        if key and not any(column.is_nullable for column in second.columns if column.name in second.key):
            self._compare_ranges(sides, patience_s, reads_all=has_types and not sums_have_types)
        elif documents and not sums_have_types:
            raise _NotComparableError("it has no key by which rows with JSON could be compared on both sides")
        else:
            self._compare_whole(sides, patience_s)
        return result

    def _sums(self, sides: tuple[_Side, _Side], where: str) -> list[tuple[int, int]]:
        """Those of both sides. The target's is without what other tables have put there."""
        own, (count, total) = (side.sum(where) for side in sides)
        others = [side.sum(where) for side in self._sharing]
        return [own, (count - sum(each[0] for each in others), total - sum(each[1] for each in others))]

    def _read(self, sides: tuple[_Side, _Side], where: str) -> list[dict[str, list[tuple[Any, ...]]]]:
        """The rows of both sides by their keys, as in :meth:`_sums`."""
        own, copied = (side.read_by_key(where) for side in sides)
        others = {key for side in self._sharing for key in side.read_by_key(where)}
        return [own, {key: rows for key, rows in copied.items() if key in own or key not in others}]

    def _compare_whole(self, sides: tuple[_Side, _Side], patience_s: float) -> None:
        """Compare a table without a key, of which no single row can be looked at again."""
        backoff = _polling(self._clock, patience_s)
        while True:
            sums = self._sums(sides, "TRUE")
            self._result.rows = sums[0][0]
            if sums[0] == sums[1]:
                return
            if backoff.expired:
                break
            self._clock.sleep(backoff.next())
        self._result.problem = (
            f"{sums[0][0]} rows, and {sums[1][0]} at the target, are not the same, or change all the time."
            " It has no key by which they could be named on both sides"
        )

    def _compare_ranges(self, sides: tuple[_Side, _Side], patience_s: float, *, reads_all: bool) -> None:
        """Compare a table with a key. ``reads_all``: equal checksums do not prove that rows are the same."""
        suspects: dict[str, None] = {}
        different: dict[str, list[str]] = {}
        rest: str | None = None
        reader = sides[0].reader
        # Only rows that still differ count. A task that is behind must not end the comparison early.
        while len(different) < _SHOWN:
            last = with_room_to_sort(self._servers[0], partial(reader.read_key, rest, _ROWS - 1))
            end = None if last is None else reader.rest_after(last)
            parts = [f"({rest})" if rest else "", f"NOT ({end})" if end else ""]
            where = " AND ".join(filter(None, parts)) or "TRUE"
            sums = self._sums(sides, where)
            self._result.rows += sums[0][0]
            self._report(self._result.name, self._result.rows)
            if reads_all or sums[0] != sums[1]:
                suspects |= dict.fromkeys(self._find_suspects(sides, where, sums[1][0]))
            if end is None or len(suspects) >= _SHOWN:
                different |= self._look_again(sides, suspects, patience_s)
                suspects = {}
            if end is None:
                break
            rest = end
        else:
            self._result.has_more = True
        for key, kind in different.items():
            kind.append(key)

    def _find_suspects(self, sides: tuple[_Side, _Side], where: str, copied_rows: int) -> list[str]:
        """The keys of the rows of a range that differ. The target has ``copied_rows`` in it."""
        own, copied = self._read(sides, where)
        return [key for key in own | copied if own.get(key) != copied.get(key)]

    def _look_again(
        self, sides: tuple[_Side, _Side], suspects: dict[str, None], patience_s: float
    ) -> dict[str, list[str]]:
        """Sort out rows whose changes were on the way. Returns the others, each with its list in the result."""
        backoff = _polling(self._clock, patience_s)
        found: dict[str, list[Any]] = {}
        while suspects:
            found = {key: self._read(sides, key) for key in suspects}
            suspects = {key: None for key, (first, second) in found.items() if first != second}
            if backoff.expired:
                break
            if suspects:
                self._clock.sleep(backoff.next())
        return self._classify({key: found[key] for key in suspects})

    def _classify(self, found: Mapping[str, list[Any]]) -> dict[str, list[str]]:
        """The list of the result to which each row belongs, by its rows on both sides."""
        result = self._result
        return {
            key: result.missing if not second else result.added if not first else result.changed
            for key, (first, second) in found.items()
        }


class _Audit(_Comparison):
    """A comparison that waits for the task and not for a time. So no lag makes a difference of a change on its way."""

    def __init__(
        self, source: Source, target: Source, settings: TaskSettings, name: TableName, catch_up: Callable[[], None]
    ) -> None:
        super().__init__(source, target, settings, name, lambda *_: None)
        self._catch_up = catch_up
        table = settings.selection.target(name)
        mark = read_marks(target.query, settings.name).get(table)
        self._may_lack = mark is not None and mark.differs
        self._may_add = self._may_lack or has_other_writers(target.query, settings.name, table, mark)
        self._was_emptied = mark is not None and mark.doubt == REFILLED

    def _counts(self, ours: Any, theirs: Any) -> bool:
        """Whether the rows that both sides have for a key differ, and may not."""
        return ours != theirs and not (self._may_lack and not theirs) and not (self._may_add and not ours)

    def _find_suspects(self, sides: tuple[_Side, _Side], where: str, copied_rows: int) -> list[str]:
        if copied_rows <= _ROWS + _SHOWN or self._sharing:
            own, copied = self._read(sides, where)
        else:
            # An archive has any number of rows before the first key of the source. They must not fill the memory.
            own = sides[0].read_by_key(where)
            copied = sides[1].read_by_key(where, len(own) + _SHOWN) | sides[1].read_by_key(" OR ".join(own) or "FALSE")
        return [key for key in own | copied if self._counts(own.get(key), copied.get(key))]

    def _compared_columns(self, copy: TableSchema, wanted: list[str]) -> TableSchema:
        return replace(copy, columns=tuple(filter(None, map(copy.column, wanted))))

    def _compare_whole(self, sides: tuple[_Side, _Side], patience_s: float) -> None:
        readings = []
        for _ in range(_READINGS):
            ours, theirs = self._sums(sides, "TRUE")
            readings.append(ours)
            if theirs in readings[-2:]:
                return
            # Without a key, nothing tells the task's rows from the others. Only too few rows prove a loss.
            if self._may_lack or (self._may_add and theirs[0] >= ours[0] and not (self._was_emptied and ours[0])):
                log.info("only the number of rows of %s is compared, because it has no key", self._result.name)
                return
            self._catch_up()
        if len(set(readings)) > 1 and not (self._may_add and self._was_emptied):
            raise _NotComparableError("it has no key, and its rows change all the time")
        self._result.problem = f"{ours[0]} rows, and {theirs[0]} at the target, are not the same"

    def _look_again(
        self, sides: tuple[_Side, _Side], suspects: dict[str, None], patience_s: float
    ) -> dict[str, list[str]]:
        def read(keys: Collection[str]) -> dict[str, list[Any]]:
            own, copied = self._read(sides, " OR ".join(keys) or "FALSE")
            return {key: [own.get(key), copied.get(key)] for key in keys}

        found = read(suspects)
        for _ in range(_READINGS):
            found = {key: rows for key, rows in found.items() if self._counts(*rows)}
            if not found:
                break
            self._catch_up()
            # The task writes a row that changes as a whole, or stops at a conflict.
            found = {key: now for key, now in read(found).items() if now[0] == found[key][0]}
        return self._classify({key: rows for key, rows in found.items() if self._counts(*rows)})


class _ArchiveAudit(_Audit):
    """An audit that ignores what :attr:`Mark.first_row` and :attr:`Mark.later_rows` explain."""

    def __init__(
        self,
        source: Source,
        target: Source,
        settings: TaskSettings,
        name: TableName,
        catch_up: Callable[[], None],
        mark: Mark,
    ) -> None:
        super().__init__(source, target, settings, name, catch_up)
        self._task = settings.name
        self._mark = mark

    def _compare_ranges(self, sides: tuple[_Side, _Side], patience_s: float, *, reads_all: bool) -> None:
        first_row = self._mark.first_row
        if first_row and not sides[0].read(first_row):
            # The DELETE of that row may be on the way. Then the task removes it from the mark.
            self._catch_up()
            mark = read_marks(self._servers[1].query, self._task).get(self._selection.target(self._result.name))
            self._may_add |= mark is not None and mark.first_row == first_row and bool(sides[1].read(first_row))
        super()._compare_ranges(sides, patience_s, reads_all=reads_all)

    def _find_suspects(self, sides: tuple[_Side, _Side], where: str, copied_rows: int) -> list[str]:
        earlier = f"({where}) AND NOT ({self._mark.later_rows})"
        pruned = {} if sides[1].read(earlier, 1) else sides[0].read_by_key(earlier)
        return [key for key in super()._find_suspects(sides, where, copied_rows) if key not in pruned]
